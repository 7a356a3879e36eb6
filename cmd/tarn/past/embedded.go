package past

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"tarn/zfs/dirzfs"
)

// fromEmbedded takes the states from a pool of the embedded storage, if the path lies in one of the caller's.
func (t *Tree) fromEmbedded() (found bool, err error) {
	for _, dir := range ancestors(t.Path) {
		if info, err := os.Lstat(filepath.Dir(dir)); err == nil && trusted(ownerOf(info)) && dirzfs.IsMountDir(dir) && dir != t.Path {
			return true, t.readEmbedded(dir)
		}
	}
	return false, nil
}

func (t *Tree) readEmbedded(mountDir string) error {
	scratch, err := os.MkdirTemp("", "tarn-file-")
	if err != nil {
		return err
	}
	t.atClose(func() error { return removeAll(nil, scratch) })
	r, err := dirzfs.OpenReader(filepath.Dir(mountDir), scratch)
	if err != nil {
		return err
	}
	t.atClose(r.Close)
	d, snapshots, err := r.Snapshots(strings.Join(below(mountDir, t.Path), "/"))
	if err != nil {
		return err
	}
	t.own = &fileSystem{dir: filepath.Join(mountDir, d.Name), live: !d.ReadOnly}
	for _, v := range snapshots {
		t.own.states = append(t.own.states, &State{Name: v.Name, Time: v.Creation, exact: true, mount: func(ctx context.Context) (*os.File, error) {
			dir := filepath.Join(scratch, v.GUID.String())
			if err := r.Extract(ctx, v.FullName(), below(t.own.dir, t.Path), dir); err != nil {
				return nil, err
			}
			return openDir(nil, dir)
		}})
	}
	if len(snapshots) == 0 {
		t.own.unreadable = noSnapshots(t.own.dir)
	}
	return nil
}

// removeAll removes an entry of dir and all below it, also in directories without write permission.
func removeAll(dir *os.File, name string) error {
	parent := filepath.Dir(name)
	if dir != nil {
		parent = procPath(dir)
	}
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	if name = filepath.Base(name); root.RemoveAll(name) != nil {
		_ = fs.WalkDir(root.FS(), name, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() && os.Geteuid() != 0 {
				_ = root.Chmod(path, 0o700) // RemoveAll reports the consequence
			}
			return nil
		})
	}
	return errors.Join(root.RemoveAll(name), root.Close())
}
