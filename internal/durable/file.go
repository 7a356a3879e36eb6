package durable

import (
	"errors"
	"os"
	"path/filepath"
)

// Replace atomically replaces the content of a file, with mode 0600. The file always has either the
// old or the new content. If Replace returns nil, the new content survives a power loss; if syncing
// the directory fails, either may. The temporary file is in the same directory and its name begins
// with a dot. If several processes call Replace at once, the last one wins.
func Replace(file string, data []byte) (err error) {
	dir := filepath.Dir(file)
	tmp, err := os.CreateTemp(dir, "."+filepath.Base(file)+".*") // mode 0600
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
