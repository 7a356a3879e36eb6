package zfs

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
)

// Mounted is one mount of a ZFS filesystem.
type Mounted struct{ Dataset, Dir string }

// Mounts returns the ZFS mounts of this process's namespace, inner ones before those that contain them.
func Mounts() []Mounted {
	table, _ := mounts.Read() // an unreadable table has no mounts
	return MountsIn(table)
}

// MountsIn is Mounts for a table that has been read already.
func MountsIn(table mounts.Table) (all []Mounted) {
	for _, m := range zfsMounts(table, func(*mounts.Mount) bool { return true }) {
		all = append(all, Mounted{m.dataset, m.dir})
	}
	slices.SortStableFunc(all, func(a, b Mounted) int { return strings.Compare(b.Dir, a.Dir) })
	return all
}

// MountWithoutLinks is Mount for a mountpoint inside a directory that others can write: it follows no
// symbolic link on the way there. It requires root.
//
// zfs-fuse mounts by name only. There a link that appears between the check and the mount is noticed
// afterwards, and the mount is undone.
func (h *Host) MountWithoutLinks(ctx context.Context, d Dataset) error {
	name := d.Name
	if slices.Contains(MountedAt(name), d.Mountpoint) {
		return nil
	}
	dir, err := openWithoutLinks(d.Mountpoint)
	if errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.ENOSPC) {
		return &Error{Op: "mount", Object: name, Class: ErrNoSpace, Text: err.Error(), Next: "make room for its mountpoint in " + path.Dir(d.Mountpoint)}
	} else if err != nil {
		return &Error{Op: "mount", Object: name, Class: ErrInvalid, Text: err.Error(), Next: "make its mountpoint a directory, with no symbolic link on the way"}
	}
	if !h.isFuse() {
		defer unix.Close(dir)
		return h.mountAt(ctx, d, dir)
	}
	_ = unix.Close(dir) // it would keep the parent busy
	if err := h.Mount(ctx, name); err != nil || slices.Contains(MountedAt(name), d.Mountpoint) {
		return err
	}
	_, err = detach(name, anyMount)
	return errors.Join(&Error{Op: "mount", Object: name, Class: ErrInvalid, Text: d.Mountpoint + " was replaced during the mount"}, err)
}

// ofMountFlags are the properties from which zfs mount derives the flags of mount(2), besides readonly.
var ofMountFlags = []string{PropSetuid, PropDevices, "exec", PropATime, "relatime"}

// flagIfOff has the flag for each of ofMountFlags.
var flagIfOff = map[string]uintptr{
	PropSetuid: unix.MS_NOSUID, PropDevices: unix.MS_NODEV, "exec": unix.MS_NOEXEC, PropATime: unix.MS_NOATIME, "relatime": unix.MS_STRICTATIME,
}

// mountFlagsOf returns the flags with which zfs mount would mount a filesystem. d may be some seconds old, so it
// decides only if it is writable and harmless: ZFS itself obeys a later readonly=on, but no later setuid=off. A
// change of exec or atime in those seconds takes effect at the next mount.
func (h *Host) mountFlagsOf(ctx context.Context, d Dataset) (flags uintptr, err error) {
	const harmless = unix.MS_NOSUID | unix.MS_NODEV
	if d.ReadOnly || d.mountFlags&harmless != harmless {
		if d, err = h.Dataset(ctx, d.Name); err != nil {
			return 0, err
		}
	}
	if flags = d.mountFlags; flags&unix.MS_NOATIME != 0 {
		flags &^= unix.MS_STRICTATIME
	}
	if d.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	return flags, nil
}

// mountAt mounts a filesystem of the kernel's ZFS on an open directory.
func (h *Host) mountAt(ctx context.Context, d Dataset, dir int) error {
	flags, err := h.mountFlagsOf(ctx, d)
	if err != nil {
		return err
	}
	if err := unix.Mount(d.Name, "/proc/self/fd/"+strconv.Itoa(dir), "zfs", flags, ""); err != nil {
		class := ErrUnclassified
		if err == unix.EBUSY {
			class = ErrBusy
		}
		return &Error{Op: "mount", Object: d.Name, Class: class, Text: d.Mountpoint + ": " + err.Error()}
	}
	return nil
}

// openWithoutLinks opens a directory by its absolute path, and creates the missing ones on the way.
func openWithoutLinks(dir string) (int, error) {
	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	at, err := unix.Open("/", flags, 0)
	for name := range strings.SplitSeq(strings.TrimPrefix(dir, "/"), "/") {
		if err != nil {
			break
		}
		parent := at
		if at, err = unix.Openat(parent, name, flags, 0); err == unix.ENOENT {
			if err = unix.Mkdirat(parent, name, 0o755); err == nil || err == unix.EEXIST {
				at, err = unix.Openat(parent, name, flags, 0)
			}
			if err == nil {
				_ = unix.Fchmod(at, 0o755) // the umask may have taken bits away
			}
		}
		_ = unix.Close(parent)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: dir, Err: err}
	}
	return at, nil
}
