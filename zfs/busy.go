package zfs

import (
	"context"
	"errors"
	"strings"
	"time"

	"tarn/internal/loop"
)

// settleTime bounds the wait for zfs-fuse to notice an unmount.
const settleTime = 3 * time.Second

// isFuse reports whether the host runs zfs-fuse, the only version still in use that lacks bookmarks.
// Its datasets stay busy for some milliseconds after an unmount, until the daemon learns of it from
// the kernel. Commands that need exclusive access fail during that time.
func (h *Host) isFuse() bool { return !h.build.bookmarks }

// leastTries is the minimum number of attempts. On a busy machine a single attempt may be queued for
// longer than settleTime, which says nothing about the dataset.
const leastTries = 10

// teardownTime bounds the wait for zfs-fuse to tear down a filesystem that has just been unmounted.
// That waits for a transaction group, which on a busy pool takes much longer than settleTime.
const teardownTime = 30 * time.Second

// runRetryingBusy runs a zfs command. On zfs-fuse it retries while the dataset is busy.
func (h *Host) runRetryingBusy(ctx context.Context, object string, args ...string) error {
	return h.runRetryingFor(ctx, settleTime, object, args...)
}

func (h *Host) runRetryingFor(ctx context.Context, patience time.Duration, object string, args ...string) error {
	try := func() error {
		_, err := h.run(ctx, args[0], object, args...)
		return err
	}
	if !h.isFuse() {
		return try()
	}
	return untilSettled(ctx, patience, try)
}

// untilSettled calls try until it no longer fails with a busy error. It stops once patience has
// passed and leastTries attempts were made.
func untilSettled(ctx context.Context, patience time.Duration, try func() error) error {
	begun, wait := time.Now(), 5*time.Millisecond
	for tries := 1; ; tries++ {
		err := try()
		if !isStillBusy(err) || tries >= leastTries && time.Since(begun) > patience || loop.Sleep(ctx, wait) != nil {
			return err
		}
		wait = min(2*wait, 100*time.Millisecond)
	}
}

// isStillBusy reports whether err is one that zfs-fuse returns for a dataset that its daemon has not
// released yet.
func isStillBusy(err error) bool {
	var e *Error
	return errors.As(err, &e) && (e.Class == ErrBusy || strings.Contains(e.Text, "I/O error"))
}

// propDetached is a user property that holds the device number, such as 0:42, of a mount that Fence
// detached while it was in use. It is used only on zfs-fuse; with the kernel module the kernel can be
// queried instead.
const propDetached = "tarn:detached"

// detachedUsers returns ErrBusy if a process still has files open on a mount that Fence detached.
// Otherwise it clears propDetached.
func (h *Host) detachedUsers(ctx context.Context, name string) error {
	got, err := h.Get(ctx, name, propDetached)
	if err != nil || got[propDetached].Source != SourceLocal {
		return err
	}
	device := got[propDetached].Value
	mounted, err := deviceMounted(device)
	if err != nil {
		return parseError("unmount", name, err)
	}
	if !mounted { // if mounted, the number was reused by another filesystem, so the old one is gone
		list, err := h.deviceHolders(ctx, device)
		if err != nil {
			return err
		}
		if len(list) > 0 {
			return &Error{
				Op: "unmount", Object: name, Class: ErrBusy, Text: "it is not mounted, but still in use since it was fenced",
				Next: "end or restart " + strings.Join(list, ", "),
			}
		}
	}
	// The fencing process keeps the filesystem open for another letGoTick, and the daemon needs a
	// moment to tear it down. Mounting earlier would attach to the filesystem being torn down.
	if err := loop.Sleep(ctx, settleTime); err != nil {
		return &Error{Op: "unmount", Object: name, Class: err}
	}
	return h.Inherit(ctx, name, propDetached)
}
