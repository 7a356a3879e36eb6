package zfs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"tarn/internal/mounts"
)

// This file ends the processes that neither an unmount nor readonly=on can stop. With the kernel module those write
// through a shared mapping. On zfs-fuse any file that is open for writing will do.

// writerHunts lets the fences of many datasets share one pass over the processes. Its names are datasets and devices.
var writerHunts = batcher[struct{}]{run: huntWriters, limit: commandLimit, deadline: fenceDeadline}

// detached has the mounts that fences have removed, by dataset. The fence of a dataset needs their devices, also if an
// earlier attempt or the fence of its parent has removed them.
var detached sync.Map

type detachedMount struct {
	device string
	at     time.Time
}

// detachedFor is how long a detachedMount counts. Another file system gets its device once it is closed.
const detachedFor = time.Minute

// killWriters kills the processes that can still write to a fenced dataset. Those below it have fences of their own, or no
// copy that could take over.
func killWriters(ctx context.Context, dataset string) error {
	ctx, cancel := context.WithTimeout(ctx, fenceDeadline)
	defer cancel()
	if _, errs, err := writerHunts.do(ctx, withDevice(dataset)...); err != nil || errs[0] != nil {
		return &Error{Op: "fence", Object: dataset, Class: ErrHung, Text: "the search for programs that write to it has not ended"}
	}
	detached.Delete(dataset)
	return nil
}

// withDevice returns the names under which writerHunts looks for a dataset.
func withDevice(dataset string) []string {
	if m, ok := detached.Load(dataset); ok && time.Since(m.(detachedMount).at) < detachedFor {
		return []string{dataset, m.(detachedMount).device}
	}
	return []string{dataset}
}

func devicesOf(datasets []string, table mounts.Table) (devices []string) {
	for _, m := range zfsMounts(table, func(m *mounts.Mount) bool { return slices.Contains(datasets, m.Source) }) {
		devices = append(devices, m.device)
	}
	return devices
}

// huntWriters begins with the known devices, since the search for other namespaces may be slow.
func huntWriters(ctx context.Context, names []string) ([]struct{}, []error) {
	err := killWritersOf(ctx, names) // no dataset has the name of a device
	var further []string
	if KernelModule() {
		for _, ns := range otherNamespaces() {
			further = append(further, devicesOf(names, ns.table)...)
		}
	}
	if further = slices.DeleteFunc(further, func(device string) bool { return slices.Contains(names, device) }); len(further) > 0 {
		err = errors.Join(err, killWritersOf(ctx, further))
	}
	return make([]struct{}, len(names)), slices.Repeat([]error{err}, len(names))
}

func killWritersOf(ctx context.Context, devices []string) error {
	isFenced := func(device string) bool { return slices.Contains(devices, device) }
	return writerSearch.visit(ctx, allPids(), func(pid int) {
		written := mappedForWriting(contentOf("/proc", strconv.Itoa(pid), "maps"))
		if !KernelModule() {
			written = append(written, openForWriting(pid)...)
		}
		if slices.ContainsFunc(written, isFenced) && !isNFSServer(pid) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	})
}

// processVisits looks at processes so that one which hangs holds up no other. Reading the maps of a process waits for
// its lock, which it may hold while a file system does not answer.
type processVisits struct {
	pending sync.Map // the pids whose visit has not returned
}

var writerSearch processVisits

// visitPatience is how long a visit delays the next one.
const visitPatience = 50 * time.Millisecond

// visit calls look once for each process. It returns an error if a call, also an earlier one, has not returned when ctx ends.
func (v *processVisits) visit(ctx context.Context, pids iter.Seq[int], look func(pid int)) (err error) {
	var slow []chan struct{}
	for pid := range pids {
		if _, hangs := v.pending.LoadOrStore(pid, true); hangs {
			err = ErrHung
			continue
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer v.pending.Delete(pid)
			look(pid)
		}()
		select {
		case <-done:
		case <-time.After(visitPatience):
			slow = append(slow, done)
		}
	}
	for _, done := range slow {
		select {
		case <-done:
		case <-ctx.Done():
			return ErrHung
		}
	}
	return err
}

// isNFSServer reports whether a process is NFS-Ganesha, or tarn with its embedded server. Their clients are cut off instead.
func isNFSServer(pid int) bool {
	name := comm(pid)
	return name == "ganesha.nfsd" || name == comm(os.Getpid())
}

// mappedForWriting returns the devices of the shared, writable mappings in /proc/PID/maps (proc_pid_maps(5)).
func mappedForWriting(maps string) (devices []string) {
	for line := range strings.Lines(maps) {
		f := strings.Fields(line)
		if len(f) < 4 || len(f[1]) != 4 || f[1][1] != 'w' || f[1][3] != 's' {
			continue
		}
		var major, minor uint32
		if _, err := fmt.Sscanf(f[3], "%x:%x", &major, &minor); err == nil {
			devices = append(devices, fmt.Sprintf("%d:%d", major, minor))
		}
	}
	return devices
}

// openForWriting returns the devices of the files that a process has open for writing. The mode of a link in
// /proc/PID/fd says so (proc_pid_fd(5)).
func openForWriting(pid int) (devices []string) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	links, _ := os.ReadDir(dir) // the process may be ending
	for _, link := range links {
		if info, err := link.Info(); err == nil && info.Mode().Perm()&0o200 != 0 {
			devices = append(devices, deviceBehind(dir+link.Name()))
		}
	}
	return devices
}
