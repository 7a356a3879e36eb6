package zfs

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/internal/loop"
)

// showReceived makes newly received data visible in a zfs-fuse filesystem that stayed mounted during
// the receive. The kernel caches FUSE names and attributes for an hour (Debian's /etc/zfs/zfsrc) and
// is not notified of changes, so showReceived unmounts and mounts the filesystem. If it is busy, a
// remount drops only the cache entries that are not in use.
func (h *Host) showReceived(ctx context.Context, name string) error {
	if !h.isFuse() || h.launcher == nil && !mountedHere(name) {
		return nil
	}
	d, err := h.Dataset(ctx, name)
	if err != nil || !d.Mounted {
		return err
	}
	err = h.Unmount(ctx, name, false)
	if errors.Is(err, ErrBusy) {
		h.log.Warn("received snapshot may show late to those who use the filesystem: set fuse-attr-timeout and fuse-entry-timeout to 0 in /etc/zfs/zfsrc", "dataset", name)
		return h.remount(ctx, name, d.ReadOnly)
	}
	if err != nil {
		return err
	}
	return h.Mount(ctx, name)
}

// arrivesAnyway reports whether the daemon completes a receive whose command was killed from outside. It
// does so if it gets the whole stream, and the snapshot then has to be shown like any other.
func (h *Host) arrivesAnyway(ctx context.Context, snapshot string, w *inlet, fed <-chan struct{}) bool {
	patience := settleTime
	select {
	case <-fed:
		patience = teardownTime
	default:
		_ = w.Close()
	}
	for end := time.Now().Add(patience); time.Now().Before(end) && loop.Sleep(ctx, 100*time.Millisecond) == nil; {
		if _, err := h.run(ctx, "get", snapshot, "get", "-H", "-o", "value", "guid", snapshot); !errors.Is(err, ErrNotExist) {
			return err == nil
		}
	}
	return false
}

// mountFuse implements Mount for zfs-fuse. There, readonly=on does not block writes to existing files
// and setuid=off has no effect, so both must be passed as mount options.
func (h *Host) mountFuse(ctx context.Context, name string) error {
	d, err := h.Dataset(ctx, name)
	if err != nil || d.Mounted {
		return err
	}
	if back, err := h.attachAgain(ctx, d); back || err != nil {
		return err
	}
	options, err := h.mountOptions(ctx, d)
	if err != nil {
		return err
	}
	args := []string{"mount"}
	if options != "" {
		args = append(args, "-o", options)
	}
	// An attempt that failed as busy may still have mounted it, so a retry finds it mounted.
	err = ignoreAlreadyMounted(h.runRetryingBusy(ctx, name, append(args, name)...))
	if errors.Is(err, ErrBusy) {
		return h.nameDetached(ctx, name, err)
	}
	return err
}

// nameDetached adds to the busy error of a mount the processes that have kept the filesystem open
// since it was fenced.
func (h *Host) nameDetached(ctx context.Context, name string, busy error) error {
	var e *Error
	got, err := h.Get(ctx, name, propDetached)
	if err != nil || got[propDetached].Source != SourceLocal || !errors.As(busy, &e) {
		return busy
	}
	list, err := h.deviceHolders(ctx, got[propDetached].Value)
	if err != nil || len(list) == 0 {
		return busy
	}
	return &Error{Op: e.Op, Object: e.Object, Class: ErrBusy, Text: "it is still in use since it was fenced", Next: "end or restart " + strings.Join(list, ", ")}
}

// attachAgain reattaches a filesystem that Fence detached and that is still in use, because zfs-fuse
// cannot mount it again while the old instance exists. That is possible as long as the fencing process
// keeps its mountRef.
func (h *Host) attachAgain(ctx context.Context, d Dataset) (back bool, err error) {
	if h.launcher != nil { // this process lacks the privileges
		return false, nil
	}
	got, err := h.Get(ctx, d.Name, propDetached)
	if err != nil || got[propDetached].Source != SourceLocal {
		return false, err
	}
	device := got[propDetached].Value
	if mounted, err := deviceMounted(device); mounted || err != nil {
		return false, err // the device number was reused by another filesystem
	}
	for _, link := range mountRefsOf(device) {
		if attachMount(link, d.Mountpoint) == nil { // fails if the mountRef is being released; then mount afresh
			h.log.Info("filesystem that was fenced is back with those who have it open", "dataset", d.Name)
			return true, h.remount(ctx, d.Name, d.ReadOnly)
		}
	}
	return false, nil
}

// mountOptions returns the mount options that the dataset's properties imply. zfs-fuse does not apply
// them itself: a setuid program would grant root privileges despite setuid=off.
func (h *Host) mountOptions(ctx context.Context, d Dataset) (string, error) {
	got, err := h.Get(ctx, d.Name, "setuid", "devices", "exec")
	if err != nil {
		return "", err
	}
	var list []string
	if d.ReadOnly {
		list = append(list, "ro")
	}
	for _, o := range [][2]string{{"setuid", "nosuid"}, {"devices", "nodev"}, {"exec", "noexec"}} {
		if got[o[0]].Value == "off" {
			list = append(list, o[1])
		}
	}
	return strings.Join(list, ","), nil
}

// applyReadOnly remounts a dataset to match the readonly property that was just set, and only logs a
// failure. Files open for writing stay writable, and child datasets change at their next mount. For a
// mounted dataset, zfs get shows the mount's option rather than the property.
func (h *Host) applyReadOnly(ctx context.Context, name string, readOnly bool) error {
	// Always try: the privileged side of a Launcher sees mounts that this process may not.
	if err := h.remount(ctx, name, readOnly); err != nil {
		h.log.Warn("readonly is in force for new writers only", "dataset", name, "err", err)
	}
	return nil
}

// mountAnew unmounts and mounts a mounted dataset, so that an inherited readonly value takes effect.
// Calls take turns: a child that is mounted while its parent is not would block the parent's mount.
func (h *Host) mountAnew(ctx context.Context, name string) error {
	h.remounting.Lock()
	defer h.remounting.Unlock()
	list, err := mountsOf(name)
	if err != nil || len(list) == 0 {
		return err
	}
	parent, _ := h.Get(ctx, path.Dir(name), PropReadOnly) // a mounted dataset shows the value of its mount
	if p := parent[PropReadOnly]; p.Value == "off" && p.Source != SourceTemporary && strings.HasPrefix(list[0].options, "rw") {
		return nil // it stays writable, and its programs keep it
	}
	if err := h.Unmount(ctx, name, false); errors.Is(err, ErrBusy) && len(fuseMountsBelow(name)) > len(list) {
		return nil // children are mounted in it, so the value applies from its next mount
	} else if err != nil {
		return err
	}
	return h.Mount(ctx, name)
}

// renameUnmounted implements Rename for zfs-fuse, which cannot rename a mounted filesystem and would
// unmount it before validating the new name.
func (h *Host) renameUnmounted(ctx context.Context, from, to string) error {
	if _, err := h.run(ctx, "list", to, "list", "-H", "-o", "name", to); err == nil {
		return &Error{Op: "rename", Object: from, Class: ErrExists, Text: to}
	}
	if i := strings.LastIndexByte(to, '/'); i > 0 {
		if _, err := h.run(ctx, "rename", to[:i], "list", "-H", "-o", "name", to[:i]); err != nil {
			return err
		}
	}
	tree, err := h.Datasets(ctx, from)
	if err != nil {
		return err
	}
	for _, t := range slices.Backward(tree) { // children first
		if t.Mounted {
			if err := h.Unmount(ctx, t.Name, false); err != nil {
				return err
			}
		}
	}
	moved := h.renameAlone(ctx, from, to)
	now := to
	if moved != nil {
		now = from
	}
	for _, d := range tree {
		if d.Mounted {
			moved = errors.Join(moved, h.Mount(ctx, now+strings.TrimPrefix(d.Name, from)))
		}
	}
	return moved
}

// renameAlone renames a dataset while holding the machine-wide mount lock (see Alone) across all
// retries. Otherwise another process could keep mounting the dataset before zfs-fuse has noticed the
// unmount.
func (h *Host) renameAlone(ctx context.Context, from, to string) error {
	if h.launcher == nil { // otherwise the privileged side takes the lock, for each attempt
		wait, cancel := context.WithTimeout(ctx, h.deadline)
		defer cancel()
		after, err := Alone(wait, []string{"rename", from, to})
		if err != nil {
			return &Error{Op: "rename", Object: from, Class: err, Text: "it waited for others that mount"}
		}
		defer after()
		ctx = context.WithValue(ctx, alone{}, true)
	}
	return h.runRetryingBusy(ctx, from, "rename", from, to)
}

// destroyUnmounted implements Destroy for zfs-fuse. It unmounts first, because the unmount inside zfs
// destroy would take no mountRef. If the destroy fails, it mounts the dataset again.
func (h *Host) destroyUnmounted(ctx context.Context, name string) error {
	unmounted := h.unmountSettled(ctx, name)
	if unmounted != nil && !errors.Is(unmounted, ErrNotMounted) {
		return unmounted
	}
	patience := settleTime
	if unmounted == nil {
		patience = teardownTime
	}
	err := h.runRetryingFor(ctx, patience, name, "destroy", name)
	if err != nil && unmounted == nil && !errors.Is(err, ErrNotExist) {
		err = errors.Join(err, h.Mount(ctx, name))
	}
	return err
}

// mountedHere reports whether the filesystem is in this process's mount table. It returns true if the
// table cannot be read.
func mountedHere(name string) bool {
	list, err := mountsOf(name)
	return err != nil || len(list) > 0
}
