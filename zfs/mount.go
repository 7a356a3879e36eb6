package zfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

// Mount mounts a filesystem at its mountpoint. It succeeds if the filesystem is already mounted.
func (h *Host) Mount(ctx context.Context, name string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "mount", &err)()
	if err := h.allow(ctx, "mount", name); err != nil {
		return err
	}
	if h.isFuse() {
		return h.mountFuse(ctx, name)
	}
	_, err = h.run(ctx, "mount", name, "mount", name)
	return ignoreAlreadyMounted(err)
}

// ignoreAlreadyMounted returns nil if err says that the filesystem is already mounted, and otherwise
// err.
func ignoreAlreadyMounted(err error) error {
	var e *Error
	if errors.As(err, &e) && strings.Contains(e.Text, "already mounted") {
		return nil
	}
	return err
}

// Unmount unmounts a filesystem. It returns ErrBusy, with the users' process ids where known, while
// the filesystem is in use: through its mountpoint, through a mount that Fence detached, or in another
// mount namespace. force passes -f, which on Linux does not override open files. force is ignored on
// zfs-fuse, where a forced unmount hangs the daemon.
func (h *Host) Unmount(ctx context.Context, name string, force bool) (err error) {
	defer h.cfg.Meter.Time(&ctx, "unmount", &err)()
	if err := h.allow(ctx, "unmount", name); err != nil {
		return err
	}
	if h.isFuse() {
		err = h.unmountSettled(ctx, name)
	} else if h.isReleased(ctx, name) {
		return nil
	} else {
		args := []string{"unmount"}
		if force {
			args = append(args, "-f")
		}
		_, err = h.run(ctx, "unmount", name, append(args, name)...)
	}
	switch {
	case err == nil, errors.Is(err, ErrNotMounted), h.isUnmountedLegacy(ctx, name, err):
		return h.checkReleased(ctx, name)
	case errors.Is(err, ErrBusy):
		return h.nameHolders(ctx, name, err)
	}
	return err
}

// isUnmountedLegacy reports whether err is about a dataset with mountpoint=legacy that is not mounted.
// zfs unmount rejects every such dataset with the same message, mounted or not.
func (h *Host) isUnmountedLegacy(ctx context.Context, name string, err error) bool {
	var e *Error
	if !errors.As(err, &e) || !strings.Contains(e.Text, "legacy mountpoint") {
		return false
	}
	d, lookErr := h.Dataset(ctx, name)
	return lookErr == nil && !d.Mounted
}

// isReleased reports whether the kernel has certainly closed a filesystem, so that zfs unmount has nothing to do.
func (h *Host) isReleased(ctx context.Context, name string) bool {
	if at, err := mountsOf(name); err != nil || len(at) > 0 || !poolActive(poolOf(name)) {
		return false
	}
	stat, _ := h.objsetStat(ctx, name) // zfs unmount reports a failure
	_, err := os.Stat(stat)
	return stat != "" && errors.Is(err, os.ErrNotExist)
}

// checkReleased returns ErrBusy if an unmounted filesystem is still in use through a detached mount or
// in another mount namespace.
func (h *Host) checkReleased(ctx context.Context, name string) error {
	if h.isFuse() {
		return h.detachedUsers(ctx, name)
	}
	stat, err := h.objsetStat(ctx, name)
	if stat == "" {
		return err
	}
	tick := time.Tick(10 * time.Millisecond)
	for begun := time.Now(); ; {
		if _, err := os.Stat(stat); err != nil {
			return nil //nolint:nilerr // it is gone
		}
		if time.Since(begun) > time.Second {
			return stillOpen(name, otherNamespaces())
		}
		select {
		case <-ctx.Done():
			return &Error{Op: "unmount", Object: name, Class: ctx.Err()}
		case <-tick:
		}
	}
}

// nameHolders adds to a busy error the processes that use the filesystem.
func (h *Host) nameHolders(ctx context.Context, name string, busy error) error {
	var e *Error
	errors.As(busy, &e)
	d, err := h.Dataset(ctx, name)
	if err != nil || d.Mountpoint == "" {
		return busy
	}
	list := holders(d.Mountpoint)[0]
	next := fmt.Sprintf("lsof %s and the NFS server's clients tell who uses it", d.Mountpoint)
	if len(list) > 0 {
		next = "end or restart " + strings.Join(list, ", ")
	}
	return &Error{Op: e.Op, Object: e.Object, Class: ErrBusy, Text: e.Text, Next: next}
}

// Sync waits until everything written to a pool so far is on disk and counted in
// Dataset.Written, which shows the last transaction group only (up to 5 s old, more
// on a busy pool).
func (h *Host) Sync(ctx context.Context, pool string) error {
	if err := h.allow(ctx, "sync", pool); err != nil {
		return err
	}
	if h.build.poolSync {
		_, err := h.output(ctx, invocation{op: "sync", object: pool, pool: true, args: []string{"sync", pool}})
		return err
	}
	// Any property change waits for its transaction group. This one has no other effect.
	_, err := h.run(ctx, "inherit", pool, "inherit", "tarn:sync", pool)
	return err
}
