package zfs

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"tarn/internal/mounts"
)

// fenceDeadline is the timeout for each step of Fence. It is short because the caller has other
// datasets to fence.
const fenceDeadline = 5 * time.Second

// Fence makes a dataset and those below it unreachable by path immediately. It does not depend on the process that
// manages the dataset, which may be stopped or dead. It is idempotent.
//
// Fence detaches each mount of the dataset in this mount namespace with MNT_DETACH, which succeeds
// without waiting even if files are open. With the kernel module it then sets readonly=on, which also
// blocks writes through files that are already open: on OpenZFS 2.3, write, truncate, fallocate and
// attribute changes fail with EROFS. Writes to a shared mapping still reach the disk, so readonly=on
// does not prove that writes have stopped. Only a successful Host.Unmount does, because it returns
// ErrBusy while the kernel has the filesystem open anywhere.
//
// On zfs-fuse, readonly=on only blocks new opens, so local processes can write to the detached
// filesystem until they close their files. Fence marks the dataset with propDetached, and Host.Unmount
// returns ErrBusy until the files are closed. Meanwhile this process keeps a mountRef on the
// filesystem. NFS clients are cut off separately, by agent/export.Sever.
//
// A concurrent Mount may take effect after Fence.
func Fence(ctx context.Context, dataset string) error {
	if err := ValidateDataset(dataset); err != nil {
		return &Error{Op: "fence", Object: dataset, Class: ErrInvalid, Text: err.Error()}
	}
	var below error
	for _, m := range Mounts() { // they inherit readonly
		if strings.HasPrefix(m.Dataset, dataset+"/") {
			inUse, err := detachInTime(ctx, m.Dataset)
			if below = errors.Join(below, err); inUse != "" && !KernelModule() {
				below = errors.Join(below, fenceMark(ctx, m.Dataset, propDetached+"="+inUse))
			}
		}
	}
	inUse, err := detachInTime(ctx, dataset)
	err = errors.Join(below, err)
	assignment := "readonly=on"
	if !KernelModule() {
		if assignment = propDetached + "=" + inUse; inUse == "" {
			return err
		}
	}
	return errors.Join(err, fenceMark(ctx, dataset, assignment))
}

// detachInTime calls detach with a timeout. On a suspended pool the unmount call blocks although the
// mount is already detached, so after a timeout the mount table decides the result.
func detachInTime(ctx context.Context, dataset string) (inUse string, err error) {
	type result struct {
		inUse string
		err   error
	}
	done := make(chan result, 1)
	go func() {
		inUse, err := detach(dataset)
		done <- result{inUse, err}
	}()
	select {
	case r := <-done:
		return r.inUse, r.err
	case <-time.After(fenceDeadline):
	case <-ctx.Done():
	}
	left, err := mountsOf(dataset)
	if err == nil && len(left) > 0 {
		err = &Error{Op: "fence", Object: dataset, Class: ErrHung, Text: "the kernel does not detach " + left[0].dir}
	}
	return "", err
}

// detach detaches all mounts of a dataset. inUse is the device number of a mount that is still in use,
// or "" if there is none.
func detach(dataset string) (inUse string, err error) {
	table, err := mounts.Read() // a fence must not rely on the cached table
	list := zfsMounts(table, func(m *mounts.Mount) bool { return m.Source == dataset })
	var errs []error
	for i := len(list) - 1; i >= 0; i-- {
		busy, err := detachMount(list[i])
		if busy {
			inUse = list[i].device
		}
		if err != nil {
			class := ErrUnclassified
			if errors.Is(err, os.ErrPermission) {
				class = ErrPermission
			}
			errs = append(errs, &Error{Op: "fence", Object: dataset, Class: class, Text: list[i].dir + ": " + err.Error()})
		}
	}
	return inUse, errors.Join(append(errs, err)...)
}

func fenceMark(ctx context.Context, dataset, assignment string) error {
	path, err := findTool("", "zfs")
	if err != nil {
		return err
	}
	r := runner{zfs: path, deadline: fenceDeadline}
	_, err = r.output(ctx, invocation{op: "set", object: dataset, args: []string{"set", assignment, dataset}})
	if errors.Is(err, ErrNotExist) {
		return nil
	}
	return err
}
