package export

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// ForeignEntry is one client of an export of the kernel's server that tarn did not make.
type ForeignEntry struct {
	Path, Client string
	// Options are those in force, or else those of its line.
	Options []string
	// File and the lines are zero if it is only in the server's table.
	File           string
	Line, LastLine int
	// NotInForce means that the server's table lacks it.
	NotInForce bool
}

// ByZFS reports whether ZFS has made the entry from the property sharenfs.
func (e ForeignEntry) ByZFS() bool { return filepath.Base(e.File) == "zfs.exports" }

// ForeignEntries returns the entries of the server's table in their order, and then the others of its files.
// unread has the files that exist, and could not be read. It needs no privileges.
func ForeignEntries(config KernelConfig) (all []ForeignEntry, unread []string) {
	k := &Kernel{config: config.defaults()}
	for _, file := range k.foreignFiles() {
		text, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			unread = append(unread, file)
		}
		all = append(all, parseExports(file, string(text))...)
	}
	table, err := k.etab()
	if followLinks(all, table); err != nil {
		return all, append(unread, k.config.Etab)
	}
	return withTable(all, slices.DeleteFunc(table, k.isOwn)), unread
}

// followLinks resolves the symbolic links in the paths, as exportfs does.
func followLinks(all []ForeignEntry, table etab) {
	resolved := map[string]bool{}
	for _, line := range table {
		resolved[line.path] = true
	}
	for i, e := range all {
		if resolved[e.Path] {
			continue
		}
		if real, err := filepath.EvalSymlinks(e.Path); err == nil {
			all[i].Path = real
		}
	}
}

// withTable returns the lines of the table, each with the place where it is written, and then the other written entries.
func withTable(written []ForeignEntry, table etab) []ForeignEntry {
	left := map[string][]int{} // by path: the written entries that no line has taken
	for i, e := range written {
		left[e.Path] = append(left[e.Path], i)
	}
	var all []ForeignEntry
	for _, line := range table {
		if path.IsAbs(line.path) { // after a slip in a file, exportfs takes a client for a path
			all = append(all, ForeignEntry{Path: path.Clean(line.path), Client: line.client, Options: line.options})
		}
	}
	taken := map[int]bool{}
	// The table spells a host in its own way, so a host that is left stands for another one of the path.
	for _, same := range []func(a, b string) bool{strings.EqualFold, areHosts} {
		for n, e := range all {
			at := slices.IndexFunc(left[e.Path], func(i int) bool { return !taken[i] && same(written[i].Client, e.Client) })
			if at >= 0 && e.File == "" {
				i := left[e.Path][at]
				taken[i], all[n].File, all[n].Line, all[n].LastLine = true, written[i].File, written[i].Line, written[i].LastLine
			}
		}
	}
	for i, e := range written {
		if e.NotInForce = !taken[i]; e.NotInForce {
			all = append(all, e)
		}
	}
	return all
}

// areHosts reports whether two clients of exports(5) are single hosts.
func areHosts(a, b string) bool { return !strings.ContainsAny(a+b, "/*?[@") }

func (k *Kernel) isOwn(line etabLine) bool {
	return slices.Contains(line.options, k.permitOption(shareOfPath(line.path)))
}

var ownFile = regexp.MustCompile(`^tarn-[0-9a-f]{16}\.exports$`)

// foreignFiles returns the files that exportfs reads (exports(5)), without tarn's.
func (k *Kernel) foreignFiles() []string {
	files := []string{k.config.File}
	entries, _ := os.ReadDir(k.config.Dir) // most hosts have no such directory
	for _, e := range entries {
		if name := e.Name(); strings.HasSuffix(name, ".exports") && name[0] != '.' && !ownFile.MatchString(name) {
			files = append(files, filepath.Join(k.config.Dir, name))
		}
	}
	return files
}

// ForeignStamp returns a text that changes with the result of ForeignEntries. It reads no file.
func ForeignStamp(config KernelConfig) string {
	k := &Kernel{config: config.defaults()}
	var b strings.Builder
	for _, file := range append(k.foreignFiles(), k.config.Etab) {
		fmt.Fprintln(&b, file, stampOf(file))
	}
	return b.String()
}

// fileStamp changes when a file is written or replaced. It is zero for a missing one.
type fileStamp struct {
	inode   uint64
	size    int64
	changed syscall.Timespec
}

func stampOf(file string) fileStamp {
	var st syscall.Stat_t
	_ = syscall.Stat(file, &st) // a missing file has the zero stamp
	return fileStamp{st.Ino, st.Size, st.Ctim}
}

// OnlyForeign reports whether the kernel's server exports a mountpoint, although tarn has no export of it.
func OnlyForeign(config KernelConfig, mountpoint string) bool {
	k := &Kernel{config: config.defaults()}
	if _, err := os.Stat(k.file(mountpoint)); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	table, _ := k.etab() // Remove reports an unreadable table
	lines := slices.DeleteFunc(table, func(line etabLine) bool { return line.path != mountpoint })
	return len(lines) > 0 && !slices.ContainsFunc(lines, k.isOwn)
}
