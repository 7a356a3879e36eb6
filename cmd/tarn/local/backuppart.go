package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/cmd/tarn/command"
)

// partSuffix is appended to a backup's name while the file is being written.
const partSuffix = ".part"

// openPart opens and truncates the temporary file of the backup. The file stays locked while it is
// open, so that sweepParts in another process does not remove it.
func (c *stateSave) openPart() (*os.File, error) {
	path := c.File + partSuffix
	for {
		part, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return nil, fmt.Errorf("save state: %w", err)
		}
		// Other errors mean that the file system has no locks. Then sweepPart cannot lock the file
		// either, and leaves it alone.
		if errors.Is(lock(part), unix.EWOULDBLOCK) {
			err := command.Fail(command.ExitRefused, "%s is being written by another process", path).Next("wait for its end, or choose another name")
			return nil, errors.Join(err, part.Close())
		}
		if !isAt(part, path) {
			// Another process swept the file between the open and the lock. Try again.
			if err := part.Close(); err != nil {
				return nil, fmt.Errorf("save state: %w", err)
			}
			continue
		}
		if err := part.Truncate(0); err != nil {
			return nil, errors.Join(fmt.Errorf("save state: %w", err), part.Close())
		}
		return part, nil
	}
}

// sweepParts removes the temporary files of killed backups from the directory of --into. It removes
// only unlocked files whose name is a regular backup's name plus partSuffix.
func (c *stateSave) sweepParts() error {
	if c.Into == "" {
		return nil
	}
	entries, err := os.ReadDir(c.Into)
	if err != nil {
		return fmt.Errorf("look for unfinished control-plane backups: %w", err)
	}
	for _, e := range entries {
		name, part := strings.CutSuffix(e.Name(), partSuffix)
		if part && e.Type().IsRegular() && regularName.MatchString(name) {
			err = errors.Join(err, sweepPart(filepath.Join(c.Into, e.Name())))
		}
	}
	return err
}

func sweepPart(path string) error {
	// Skip a file that has meanwhile been removed or replaced by a symbolic link.
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove an unfinished control-plane backup: %w", err)
	}
	if lock(f) != nil || !isAt(f, path) {
		return f.Close()
	}
	if err := errors.Join(os.Remove(path), f.Close()); err != nil {
		return fmt.Errorf("remove an unfinished control-plane backup: %w", err)
	}
	return nil
}

func lock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// isAt reports whether path still refers to the open file f.
func isAt(f *os.File, path string) bool {
	open, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Lstat(path)
	return err == nil && os.SameFile(open, there)
}
