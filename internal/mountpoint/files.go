package mountpoint

import (
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// maxSearched limits the directories that a search reads below one mountpoint, and the entries that it reads of each.
const maxSearched = 1000

// FirstFile returns a file below dir, or "". Empty directories do not count: ZFS leaves them when it mounts a child
// before its parent.
func FirstFile(top *os.Root, dir string) string {
	dirs := []string{dir}
	for i := 0; i < min(len(dirs), maxSearched); i++ {
		for _, e := range entriesOf(top, dirs[i]) {
			name := path.Join(dirs[i], e.Name())
			if !e.IsDir() {
				return name
			}
			dirs = append(dirs, name)
		}
	}
	return ""
}

// entriesOf reads a directory without changing its access time, which would have to be sent.
func entriesOf(top *os.Root, dir string) []os.DirEntry {
	f, err := top.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME, 0)
	if err != nil {
		return nil
	}
	defer f.Close()                      //nolint:errcheck // it was not written
	entries, _ := f.ReadDir(maxSearched) // an empty directory gives io.EOF
	return entries
}
