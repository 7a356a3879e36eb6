package durable

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Replace atomically replaces the content of a file, with mode 0600. The file always has either the
// old or the new content. If Replace returns nil, the new content survives a power loss; if syncing
// the directory fails, either may. The temporary file is in the same directory and its name begins
// with a dot. If several processes call Replace at once, the last one wins.
//
// On a full or read-only disk it succeeds if the file has that content already, or fits into the room of Reserve.
func Replace(file string, data []byte) error { return ReplaceVia(filepath.Dir(file), file, data) }

// ReplaceVia is Replace with the temporary file in another directory of the same file system.
func ReplaceVia(via, file string, data []byte) error {
	err := replace(via, file, data)
	switch {
	case err == nil:
		spares.restock()
	case (isFull(err) || errors.Is(err, unix.EROFS)) && has(file, data):
		return nil
	case isFull(err) && spares.lend(file, data):
		return SyncDir(filepath.Dir(file))
	case isFull(err) && spares.release(): // another mount, or a file system that never writes in place
		return replace(via, file, data)
	}
	return err
}

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// has reports whether a file has the content data, and keeps it after a power loss.
func has(file string, data []byte) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	old, err := io.ReadAll(f)
	unsynced := cmp.Or(f.Sync(), SyncDir(filepath.Dir(file)))
	return errors.Join(err, f.Close()) == nil && bytes.Equal(old, data) && (unsynced == nil || errors.Is(unsynced, unix.EROFS))
}

func replace(via, file string, data []byte) (err error) {
	dir := filepath.Dir(file)
	tmp, err := os.CreateTemp(via, "."+filepath.Base(file)+".*") // mode 0600
	if err != nil {
		return err
	}
	_, err = tmp.Write(data)
	if err == nil {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), file)
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp.Name()))
	}
	return SyncDir(dir)
}

// SyncDir syncs a directory, so that the creation, renaming and removal of its entries survive a power
// loss. It does not sync the content of the files.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
