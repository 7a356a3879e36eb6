package zfs

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"tarn/internal/mounts"
)

// mount is one mounted ZFS filesystem of a mount namespace.
type mount struct {
	dataset, dir, device string // device is "major:minor"
	fuse                 bool   // served by zfs-fuse, not by the kernel module
	options              string // of this mount: "rw,nosuid,relatime"
}

// mountsOf lists the mounts of a dataset in this process' namespace, in their order.
func mountsOf(dataset string) ([]mount, error) {
	table, err := mounts.Current()
	return zfsMounts(table, func(m *mounts.Mount) bool { return m.Source == dataset }), err
}

// MountedAt returns the directories at which a dataset is mounted, also with mountpoint=legacy.
func MountedAt(dataset string) (dirs []string) {
	list, _ := mountsOf(dataset) // an unreadable table has no mounts
	for _, m := range list {
		dirs = append(dirs, m.dir)
	}
	return dirs
}

func deviceMounted(device string) (bool, error) {
	table, err := mounts.Current()
	return len(zfsMounts(table, func(m *mounts.Mount) bool { return m.Device == device })) > 0, err
}

// DatasetOf returns the dataset or snapshot of a mount, or "" for another file system. With fusermount(1), any user can
// create a mount that claims the type fuse.zfs and any dataset name. Only user_id is set by the
// kernel, so a FUSE mount counts only if it is root's, as those of zfs-fuse are.
func DatasetOf(m mounts.Mount) string {
	if m.Type == "zfs" || m.Type == "fuse.zfs" && slices.Contains(strings.Split(m.Super, ","), "user_id=0") {
		return m.Source
	}
	return ""
}

// zfsMounts returns the ZFS mounts in table that wanted accepts.
func zfsMounts(table mounts.Table, wanted func(*mounts.Mount) bool) []mount {
	var list []mount
	for i := range table {
		m := &table[i]
		fuse := m.Type == "fuse.zfs"
		if wanted(m) && DatasetOf(*m) != "" {
			list = append(list, mount{options: m.Options, dataset: m.Source, dir: m.Dir, device: m.Device, fuse: fuse})
		}
	}
	return list
}

// discountBinds clears Mounted for datasets that are not mounted at their mountpoint. OpenZFS reports
// a dataset as mounted as long as any entry of the mount table names it, even a leftover bind mount.
func discountBinds(list []Dataset) {
	table, _ := mounts.Current() // if the table is unreadable, trust ZFS
	dirs := map[string][]string{}
	for _, m := range zfsMounts(table, func(*mounts.Mount) bool { return true }) {
		dirs[m.dataset] = append(dirs[m.dataset], m.dir)
	}
	for i, d := range list {
		at := dirs[d.Name]
		if !d.Mounted || d.Mountpoint == "" || len(at) == 0 || slices.Contains(at, d.Mountpoint) {
			continue
		}
		// zfs unmount removes the directory that zfs mount has made.
		if real, err := filepath.EvalSymlinks(d.Mountpoint); errors.Is(err, fs.ErrNotExist) || err == nil && !slices.Contains(at, real) {
			list[i].Mounted = false
		}
	}
}
