package zfs

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/internal/mounts"
)

// fenceDeadline is the timeout for each step of Fence. It is short because the caller has other
// datasets to fence.
const fenceDeadline = 5 * time.Second

// detachPatience is how long Fence waits for its unmounts before it sets readonly=on.
const detachPatience = time.Second

// Fence makes a dataset and those below it unreachable by path immediately. It does not depend on the process that
// manages the dataset, which may be stopped or dead. It is idempotent.
//
// Fence detaches each mount of the dataset in this mount namespace with MNT_DETACH, which succeeds
// without waiting even if files are open. With the kernel module it then sets readonly=on, which also
// blocks writes through files that are already open: on OpenZFS 2.3, write, truncate, fallocate and
// attribute changes fail with EROFS. Writes to a shared mapping still reach the disk, and on zfs-fuse
// those to any open file. So Fence kills the processes that have one, except for the NFS server, whose
// clients agent/export.Sever cuts off. Only a successful Host.Unmount proves that the kernel has closed
// the filesystem everywhere.
//
// On zfs-fuse, Fence marks a dataset that is still in use with propDetached, and Host.Unmount returns
// ErrBusy until the files are closed. Meanwhile this process keeps a mountRef on the filesystem.
//
// A concurrent Mount may take effect after Fence.
func Fence(ctx context.Context, dataset string) error {
	if err := ValidateDataset(dataset); err != nil {
		return &Error{Op: "fence", Object: dataset, Class: ErrInvalid, Text: err.Error()}
	}
	readOnly := sync.OnceValue(func() error { return fenceMark(ctx, dataset, "readonly=on") })
	if KernelModule() { // a stuck mount must not keep the dataset writable
		defer time.AfterFunc(detachPatience, func() { _ = readOnly() }).Stop()
	}
	inside, outside := mountsBelow(dataset)
	below := detachAll(ctx, inside, anyMount)
	inUse, err := detachInTime(ctx, dataset, anyMount)
	if KernelModule() {
		go writerHunts.do(ctx, withDevice(dataset)...) //nolint:errcheck // it does not wait for zfs; killWriters has the result
		err = errors.Join(err, readOnly())
	} else if inUse != "" {
		err = errors.Join(err, fenceMark(ctx, dataset, propDetached+"="+inUse))
	}
	outside, unknown := withoutSpared(ctx, outside)
	return errors.Join(below, err, unknown, detachAll(ctx, outside, anyMount), killWriters(ctx, dataset))
}

// PropSpared is a user property. Fence leaves the datasets that have or inherit it mounted, unless they are mounted
// inside the fenced one.
const PropSpared = "tarn:spared"

// mountsBelow returns the mounted datasets below a dataset, by whether they are mounted inside it.
func mountsBelow(dataset string) (inside, outside []string) {
	tops := MountedAt(dataset)
	for _, m := range Mounts() {
		switch {
		case !strings.HasPrefix(m.Dataset, dataset+"/"):
		case slices.ContainsFunc(tops, func(top string) bool { return strings.HasPrefix(m.Dir, top+"/") }):
			inside = append(inside, m.Dataset)
		default:
			outside = append(outside, m.Dataset)
		}
	}
	return inside, outside
}

// withoutSpared returns the datasets that lack PropSpared. If ZFS is too slow to tell, it returns none and an error, so
// that the next attempt decides. A replica among them has a fence of its own.
func withoutSpared(ctx context.Context, datasets []string) ([]string, error) {
	path, err := findTool("", "zfs")
	if err != nil || len(datasets) == 0 {
		return datasets, nil
	}
	r, args := runner{zfs: path, deadline: fenceDeadline}, []string{"get", "-H", "-s", "local,inherited", "-o", "name", PropSpared}
	out, err := r.output(ctx, invocation{op: "get", object: datasets[0], args: append(args, datasets...)})
	if err != nil && (errors.Is(err, ErrHung) || ctx.Err() != nil) {
		return nil, err
	}
	spared := strings.Split(string(out), "\n")
	return slices.DeleteFunc(datasets, func(name string) bool { return slices.Contains(spared, name) }), nil
}

// detachAll detaches the mounts of datasets that inherit readonly from a fenced one.
func detachAll(ctx context.Context, datasets []string, which selection) (err error) {
	for _, name := range datasets {
		inUse, failed := detachInTime(ctx, name, which)
		if err = errors.Join(err, failed); inUse != "" && !KernelModule() {
			err = errors.Join(err, fenceMark(ctx, name, propDetached+"="+inUse))
		}
	}
	return err
}

// detachInTime calls detach with a timeout. On a suspended pool the unmount call blocks although the
// mount is already detached, so after a timeout the mount table decides the result.
func detachInTime(ctx context.Context, dataset string, which selection) (inUse string, err error) {
	type result struct {
		inUse string
		err   error
	}
	done := make(chan result, 1)
	go func() {
		inUse, err := detach(dataset, which)
		done <- result{inUse, err}
	}()
	select {
	case r := <-done:
		return r.inUse, r.err
	case <-time.After(fenceDeadline):
	case <-ctx.Done():
	}
	table, err := mounts.Current()
	if left := which.of(dataset, table); len(left) > 0 {
		err = &Error{Op: "fence", Object: dataset, Class: ErrHung, Text: "the kernel does not detach " + left[0].dir}
	}
	return "", err
}

// selection chooses among the mounts of a dataset.
type selection func(*mounts.Mount) bool

func anyMount(*mounts.Mount) bool { return true }

func (s selection) of(dataset string, table mounts.Table) []mount {
	return zfsMounts(table, func(m *mounts.Mount) bool { return m.Source == dataset && s(m) })
}

// detach detaches the selected mounts of a dataset. inUse is the device number of a mount that is still in use,
// or "" if there is none.
func detach(dataset string, which selection) (inUse string, err error) {
	table, err := mounts.Read() // a fence must not rely on the cached table
	list := which.of(dataset, table)
	var errs []error
	for _, l := range slices.Backward(list) {
		detached.Store(dataset, detachedMount{l.device, time.Now()})
		busy, err := detachMount(l)
		if busy {
			inUse = l.device
		}
		if err != nil && !(errors.Is(err, os.ErrNotExist) && hasLeftTheTable(dataset, l)) {
			class := ErrUnclassified
			if errors.Is(err, os.ErrPermission) {
				class = ErrPermission
			}
			errs = append(errs, &Error{Op: "fence", Object: dataset, Class: class, Text: l.dir + ": " + err.Error()})
		}
	}
	return inUse, errors.Join(append(errs, err)...)
}

// hasLeftTheTable reports whether a mount is gone, as it is when another fence detaches the mount around it.
func hasLeftTheTable(dataset string, m mount) bool {
	table, err := mounts.Read()
	return err == nil && !slices.ContainsFunc(selection(anyMount).of(dataset, table), func(other mount) bool { return other.dir == m.dir })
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
