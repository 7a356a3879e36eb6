package inplace

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// replicaMounts are the mounts of one replica's dataset, or of a guest: a dataset below it that is no replica, and is
// mounted inside it.
type replicaMounts struct {
	replica, dataset string
	guest            bool
	// home is its own mountpoint, and own the mount there, which is zero if there is none.
	home   string
	own    mounts.Mount
	others []mounts.Mount
}

// mountsOfReplicas returns the mounts of the replicas in place and of the mounted ones below the bases, by id. Those of
// guests are there by dataset.
func (s *Store) mountsOfReplicas(table mounts.Table) map[string]replicaMounts {
	all, ids := map[string]replicaMounts{}, map[string]string{}
	for id, r := range s.records() {
		if r.Kind == "" && r.Dataset != "" {
			all[id], ids[r.Dataset] = replicaMounts{replica: id, dataset: r.Dataset, home: r.mountpoint()}, id
		}
	}
	for _, mount := range table {
		name := zfs.DatasetOf(mount)
		replica, guest := s.replicaOf(ids, name)
		if replica == "" {
			continue
		}
		key := Bind{Replica: replica, Dataset: name, Guest: guest}.key()
		m := all[key]
		m.replica, m.guest = replica, guest
		if _, isBind := s.binds.saved[mount.Dir]; m.home == "" && mount.Root == "/" && !isBind {
			m.dataset, m.home = name, mount.Dir
		}
		if mount.Dir == m.home {
			m.own = mount
		} else {
			m.others = append(m.others, mount)
		}
		all[key] = m
	}
	settleGuests(all)
	return all
}

// settleGuests gives each guest to the innermost replica that it is mounted in, and drops those outside of all.
func settleGuests(all map[string]replicaMounts) {
	for key, guest := range all {
		if !guest.guest {
			continue
		}
		var host replicaMounts
		for _, m := range all {
			if !m.guest && len(m.home) > len(host.home) && strings.HasPrefix(guest.home, m.home+"/") {
				host = m
			}
		}
		if guest.replica = host.replica; host.replica == "" {
			delete(all, key)
		} else {
			all[key] = guest
		}
	}
}

// replicaOf returns the replica that a dataset is, or the one above it. inPlace has the ids by dataset.
func (s *Store) replicaOf(inPlace map[string]string, dataset string) (id string, guest bool) {
	if _, belowBase := s.cfg.Bases[path.Dir(dataset)]; belowBase && zfs.ValidateComponent(path.Base(dataset)) == nil {
		return path.Base(dataset), false
	}
	for name := dataset; name != "." && !strings.Contains(dataset, "@"); name = path.Dir(name) {
		if inPlace[name] != "" {
			return inPlace[name], name != dataset
		}
	}
	return "", false
}

func (m replicaMounts) isMounted() bool { return m.own.ID != "" }
func (m replicaMounts) writable() bool  { return m.isMounted() && !mounts.IsReadOnly(m.own.Options) }

// isVisibleAt reports whether a directory shows the mounted dataset, and not a later mount.
func (m replicaMounts) isVisibleAt(table mounts.Table, dir string) bool {
	there, _ := table.At(dir)
	return m.isMounted() && there.Device == m.own.Device
}

func (m replicaMounts) has(dir string) bool {
	return slices.ContainsFunc(m.others, func(mount mounts.Mount) bool { return mount.Dir == dir })
}

// madeByHand returns the bind mounts beside a mounted dataset, without the copies that propagation has made of any of
// its mounts, and without that of its service address. Those come and go by themselves.
func (m replicaMounts) madeByHand(table mounts.Table) (all []mounts.Mount) {
	if !m.isMounted() {
		return nil
	}
	for _, mount := range m.others {
		isCopy := func(first mounts.Mount) bool { return table.CoverSame(first, mount) && table.ParentOf(mount).Receives }
		if !mount.IsOfEndpoint() && !isCopy(m.own) && !slices.ContainsFunc(all, isCopy) && !strings.HasSuffix(mount.Root, "//deleted") {
			all = append(all, mount)
		}
	}
	return all
}

// unmountOthers unmounts the bind mounts that are not in use. It leaves those whose unmount would propagate to the
// dataset's own mount.
func (m replicaMounts) unmountOthers(table mounts.Table) {
	for _, mount := range slices.Backward(m.others) {
		follows := m.isMounted() && table.CoverSame(m.own, mount) && table.ParentOf(mount).Receives
		if visible, _ := table.At(mount.Dir); visible == mount && !follows {
			_ = unix.Unmount(mount.Dir, unix.UMOUNT_NOFOLLOW) // the unmount of the dataset reports a failure
		}
	}
}

var (
	errDirGone    = errors.New("its directory is missing")
	errDirReused  = errors.New("its directory has another mount")
	errHidesFiles = errors.New("it would hide the files in that directory; move them away")
)

// mount makes the bind mount from own, the mount of its dataset. It follows no symbolic link, since clients may have
// planted one.
func (b Bind) mount(table mounts.Table, own mounts.Mount) error {
	if there, taken := table.At(b.Dir); taken && !b.isStandIn(there) && there.Source != b.Over {
		return errDirReused
	}
	target, err := openPath(b.Dir)
	if errors.Is(err, unix.ENOENT) {
		return errDirGone
	} else if err != nil {
		return err
	}
	defer unix.Close(target)
	if !b.Seen && hasFiles(target) {
		return errHidesFiles
	}
	clone, err := b.clone(own)
	if err != nil {
		return err
	}
	defer unix.Close(clone)
	return os.NewSyscallError("move_mount", unix.MoveMount(clone, "", target, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH))
}

// isStandIn reports whether a mount is the one that systemd makes at a boot: of the empty directory at the source's path.
func (b Bind) isStandIn(there mounts.Mount) bool {
	return there.ID != "" && there.Root != "/" && strings.HasSuffix(b.Source(), strings.TrimSuffix(there.Root, "//deleted"))
}

// closeStandIn makes a stand-in read-only. If the pool came after it, it shows the system's disk, which has no seal.
func (b Bind) closeStandIn(table mounts.Table) {
	if there, _ := table.At(b.Dir); b.InFstab && b.isStandIn(there) && there.Source != b.Dataset && !mounts.IsReadOnly(there.Options) {
		// While a file is open for writing, a later call does it.
		_ = unix.MountSetattr(unix.AT_FDCWD, b.Dir, unix.AT_SYMLINK_NOFOLLOW, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
}

// clone returns the bind mount with its options, before it is attached.
func (b Bind) clone(own mounts.Mount) (int, error) {
	source, err := openPath(b.Source())
	if err != nil {
		return -1, err
	}
	defer unix.Close(source)
	if device, _ := zfs.DeviceOf(fdPath(source)); device != own.Device {
		return -1, fmt.Errorf("%s is on another file system now", b.Source())
	}
	flags := unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC | unix.AT_EMPTY_PATH
	if b.isRecursive() {
		flags |= unix.AT_RECURSIVE
	}
	clone, err := unix.OpenTree(source, "", uint(flags))
	if err != nil {
		return -1, &os.PathError{Op: "open_tree", Path: b.Source(), Err: err}
	}
	attr := unix.MountAttr{Attr_set: restrictions(b.Options) &^ restrictions(own.Options)}
	if !b.isRecursive() {
		attr.Propagation = unix.MS_PRIVATE // or the members that are mounted next would appear in it
	}
	if err := unix.MountSetattr(clone, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return -1, errors.Join(os.NewSyscallError("mount_setattr", err), unix.Close(clone))
	}
	if b.isRecursive() { // or an unmount in it would take the members along
		_ = unix.MountSetattr(clone, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &unix.MountAttr{Propagation: unix.MS_SLAVE})
	}
	if b.has(mounts.AllReadOnly) {
		_ = unix.MountSetattr(clone, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}) // confine tries again
	}
	return clone, nil
}

// showsMember reports whether a mount in the bind mount is a copy of one below its source.
func (b Bind) showsMember(table mounts.Table, inner mounts.Mount) bool {
	below, inside := strings.CutPrefix(inner.Dir, b.Dir+"/")
	if !inside {
		return false
	}
	own, _ := table.At(path.Join(b.Source(), below))
	return own.Device == inner.Device
}

// confine makes the members read-only that have appeared in a bind mount with their own flags, if its options say so.
func (b Bind) confine(table mounts.Table) {
	if !b.has(mounts.AllReadOnly) {
		return
	}
	for _, inner := range table {
		if !mounts.IsReadOnly(inner.Options) && b.showsMember(table, inner) { // while a file is open for writing, a later call does it
			_ = unix.MountSetattr(unix.AT_FDCWD, inner.Dir, unix.AT_SYMLINK_NOFOLLOW, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
		}
	}
}

// dropMembers is for a plain bind mount after a boot. systemd has bound the empty directory, so the mounts of the whole
// tree propagate to that. It leaves the recorded bind mounts.
func (b Bind) dropMembers(table mounts.Table, recorded map[string]Bind) {
	there, _ := table.At(b.Dir)
	if b.isRecursive() || table.ParentOf(there).Dir != b.Dir {
		return
	}
	if unix.MountSetattr(unix.AT_FDCWD, b.Dir, unix.AT_SYMLINK_NOFOLLOW|unix.AT_RECURSIVE, &unix.MountAttr{Propagation: unix.MS_PRIVATE}) != nil {
		return // an unmount would propagate to the members
	}
	for _, inner := range table.Inside(there) {
		if _, wanted := recorded[inner.Dir]; !wanted && b.showsMember(table, inner) {
			_ = unix.Unmount(inner.Dir, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH) // it may have gone
		}
	}
}

// adjust makes a bind mount that is there as writable as its options say, if that is due or it is Lowered. It returns the
// new value of Lowered. A mount that propagation has made has the flags of the dataset's.
func (b Bind) adjust(table mounts.Table, own mounts.Mount, due bool) (lowered bool) {
	if mounts.IsReadOnly(own.Options) {
		return b.Lowered || b.InFstab
	}
	there, _ := table.At(b.Dir)
	attr := unix.MountAttr{Attr_set: restrictions(b.Options) &^ restrictions(there.Options)}
	if mounts.IsReadOnly(there.Options) && !mounts.IsReadOnly(b.Options) {
		attr.Attr_clr = unix.MOUNT_ATTR_RDONLY
	}
	if there.Device != own.Device || !due && !b.Lowered || attr == (unix.MountAttr{}) {
		return false
	}
	return unix.MountSetattr(unix.AT_FDCWD, b.Dir, unix.AT_SYMLINK_NOFOLLOW, &attr) != nil && b.Lowered
}

// restrictions returns the attributes of mount_setattr(2) that a mount's options set.
func restrictions(options string) (attr uint64) {
	known := map[string]uint64{
		"ro": unix.MOUNT_ATTR_RDONLY, "nosuid": unix.MOUNT_ATTR_NOSUID, "nodev": unix.MOUNT_ATTR_NODEV, "noexec": unix.MOUNT_ATTR_NOEXEC,
		"nosymfollow": unix.MOUNT_ATTR_NOSYMFOLLOW, mounts.AllReadOnly: unix.MOUNT_ATTR_RDONLY,
	}
	for option := range strings.SplitSeq(options, ",") {
		attr |= known[option]
	}
	return attr
}

// openPath opens an absolute path that has no symbolic link, without access to its content.
func openPath(name string) (int, error) {
	const flags = unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC
	at, err := unix.Open("/", flags, 0)
	for part := range strings.SplitSeq(strings.TrimPrefix(name, "/"), "/") {
		if err != nil {
			break
		}
		parent := at
		at, err = unix.Openat(parent, part, flags, 0)
		_ = unix.Close(parent)
		var st unix.Stat_t
		if err == nil && (unix.Fstat(at, &st) != nil || st.Mode&unix.S_IFMT == unix.S_IFLNK) {
			err = errors.Join(errors.New("a symbolic link is in the way"), unix.Close(at))
		}
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return at, nil
}

func fdPath(fd int) string { return fmt.Sprint("/proc/self/fd/", fd) }

func hasFiles(dir int) bool {
	top, err := os.OpenRoot(fdPath(dir))
	if err != nil {
		return false
	}
	defer top.Close() //nolint:errcheck // it was not written
	return firstFile(top, ".") != ""
}

// sealExisting seals the directory or the file of a bind mount, unless it has been removed.
func sealExisting(dir string) error {
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
		return nil
	}
	return sealBelowMounts(dir, 0, true)
}

// unsealBind ignores a failure: the directory may be gone, or its file system may have no such flag.
func unsealBind(dir string) { _ = sealBelowMounts(dir, 0, false) }
