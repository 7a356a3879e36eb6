package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/agent/naming"
	"tarn/zfs"
)

// mountSnapshot returns the top directory of a snapshot. Root mounts it, which is faster than ZFS's own mount below
// .zfs/snapshot, and also works for a dataset that is not mounted.
func (t *Tree) mountSnapshot(ctx context.Context, host *zfs.Host, d zfs.Dataset, v zfs.Version) (top *os.File, err error) {
	if os.Geteuid() == 0 {
		if top, err = mountDetached(v); errors.Is(err, unix.ENODEV) || err != nil && d.Mounted && !hasControlDir(d) {
			return t.mountClone(ctx, host, v)
		}
		if err == nil || !d.Mounted {
			return top, err
		}
	}
	return openDir(nil, filepath.Join(dirOf(d), controlDir, "snapshot", v.Name))
}

func hasControlDir(d zfs.Dataset) bool {
	_, err := os.Lstat(filepath.Join(dirOf(d), controlDir))
	return err == nil
}

// privateDir returns a new directory that only the caller can reach, whatever is mounted on it, and its removal.
func privateDir() (dir string, remove func() error, err error) {
	parent, err := os.MkdirTemp("", "tarn-file-")
	if err != nil {
		return "", nil, err
	}
	dir = filepath.Join(parent, "state")
	remove = func() error {
		if err := os.Remove(dir); !errors.Is(err, os.ErrNotExist) && err != nil {
			return err
		}
		return os.Remove(parent)
	}
	return dir, remove, os.Mkdir(dir, 0o700)
}

// mountDetached mounts a snapshot, opens it, and takes the mount out of the directory tree. The kernel ends such a
// mount with the process, also if that is killed.
func mountDetached(v zfs.Version) (top *os.File, err error) {
	dir, remove, err := privateDir()
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, remove()) }()
	if err := unix.Mount(v.FullName(), dir, "zfs", unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return nil, fmt.Errorf("mount %s: %w", v.FullName(), err)
	}
	top, err = openDir(nil, dir)
	return top, cmp.Or(err, unix.Unmount(dir, unix.MNT_DETACH))
}

// cloneName is the format of a clone's name below its pool, from the process id and a random number: two Trees may mount one state.
const cloneName = "tarn-file-%d-%d"

// mountClone mounts a snapshot on zfs-fuse, which can mount only a clone of it.
func (t *Tree) mountClone(ctx context.Context, host *zfs.Host, v zfs.Version) (*os.File, error) {
	dir, remove, err := privateDir()
	if err != nil {
		return nil, err
	}
	t.atClose(remove)
	pool, _, _ := strings.Cut(v.Dataset, "/")
	name := pool + "/" + fmt.Sprintf(cloneName, os.Getpid(), rand.Uint64())
	ctx = context.WithoutCancel(ctx) // an interrupted command could leave a clone behind
	err = host.Clone(ctx, v.FullName(), name, map[string]string{
		zfs.PropMountpoint: dir, zfs.PropReadOnly: "on", zfs.PropSetuid: "off", zfs.PropDevices: "off", zfs.PropCanMount: "noauto", "sharenfs": "off", naming.Exclude: "on",
	})
	if err != nil {
		return nil, err
	}
	t.atClose(func() error { return removeClone(ctx, host, name) })
	if err := host.Mount(ctx, name); err != nil {
		return nil, err
	}
	return openDir(nil, dir)
}

func removeClone(ctx context.Context, host *zfs.Host, name string) error {
	_ = host.Unmount(ctx, name, false) // Destroy reports the consequence
	return host.Destroy(ctx, name)
}

// removeLeftClones removes the clones of processes that were killed. Those that stay are tried again the next time.
func removeLeftClones(ctx context.Context, host *zfs.Host, all []zfs.Dataset) {
	for _, d := range all {
		var pid int
		var number uint64
		_, err := fmt.Sscanf(path.Base(d.Name), cloneName, &pid, &number)
		if err == nil && d.Origin != "" && d.ReadOnly && strings.Count(d.Name, "/") == 1 && errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
			_ = removeClone(ctx, host, d.Name)
		}
	}
}
