package zfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// RootDir is the desired owner, group and mode of a filesystem's root directory.
type RootDir struct {
	UID, GID uint32
	// Mode has permission bits, set-group-ID and sticky bit.
	Mode uint32
}

// SetRoot sets the owner, group and mode of the root directory of a mounted filesystem.
func (h *Host) SetRoot(ctx context.Context, name string, want RootDir) (err error) {
	defer h.cfg.Meter.Time(&ctx, "set_root", &err)()
	if err := h.allow(ctx, "set root directory", name); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, h.deadline)
	defer cancel()
	if h.launcher != nil {
		return h.launcher.SetRoot(ctx, name, want)
	}
	done := make(chan error, 1)
	go func() { done <- SetRoot(name, want) }() // may block forever on a suspended pool
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return &Error{Op: "set root directory", Object: name, Class: ErrHung, Text: ctx.Err().Error()}
	}
}

// SetRoot implements Launcher.SetRoot in this process. It changes only the mounted filesystem: it
// follows no symlink, and does not touch the underlying directory if the filesystem is unmounted
// concurrently.
func SetRoot(dataset string, want RootDir) error {
	refuse := func(class error, text string) error {
		return &Error{Op: "set root directory", Object: dataset, Class: class, Text: text}
	}
	list, err := mountsOf(dataset)
	switch {
	case err != nil:
		return refuse(ErrUnclassified, err.Error())
	case len(list) == 0:
		return refuse(ErrNotMounted, "no mount of it is seen")
	}
	switch err := setRoot(list[0], want); {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EROFS):
		return refuse(ErrReadOnly, err.Error())
	case errors.Is(err, os.ErrPermission):
		return refuse(ErrPermission, err.Error())
	default:
		return refuse(ErrUnclassified, err.Error())
	}
}

func setRoot(m mount, want RootDir) error {
	// O_PATH is enough. A real open would need a close, of which zfs-fuse learns late; see mountRef
	// for why that matters.
	f, err := os.OpenFile(m.dir, openPath|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); !ok || deviceName(uint64(st.Dev)) != m.device {
		return fmt.Errorf("%s is not what was mounted there", m.dir)
	}
	path := fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	// Change the owner first, because chown may clear the set-group-ID bit.
	if err := os.Chown(path, int(want.UID), int(want.GID)); err != nil {
		return fmt.Errorf("%s: %w", m.dir, err)
	}
	if err := syscall.Chmod(path, want.Mode); err != nil {
		return fmt.Errorf("chmod %s: %w", m.dir, err)
	}
	return nil
}
