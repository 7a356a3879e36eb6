package zfs

import (
	"context"
	"fmt"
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
	names := []string{dataset}
	if m, ok := detached.Load(dataset); ok && time.Since(m.(detachedMount).at) < detachedFor {
		names = append(names, m.(detachedMount).device)
	}
	if _, _, err := writerHunts.do(ctx, names...); err != nil {
		return &Error{Op: "fence", Object: dataset, Class: ErrHung, Text: "the search for programs that write to it has not ended"}
	}
	detached.Delete(dataset)
	return nil
}

func devicesOf(datasets []string, table mounts.Table) (devices []string) {
	for _, m := range zfsMounts(table, func(m *mounts.Mount) bool { return slices.Contains(datasets, m.Source) }) {
		devices = append(devices, m.device)
	}
	return devices
}

func huntWriters(_ context.Context, names []string) ([]struct{}, []error) {
	devices := slices.Clone(names) // no dataset has the name of a device
	if KernelModule() {
		for _, ns := range otherNamespaces() {
			devices = append(devices, devicesOf(names, ns.table)...)
		}
	}
	isFenced := func(device string) bool { return slices.Contains(devices, device) }
	for pid := range allPids() {
		written := mappedForWriting(contentOf("/proc", strconv.Itoa(pid), "maps"))
		if !KernelModule() {
			written = append(written, openForWriting(pid)...)
		}
		if slices.ContainsFunc(written, isFenced) && !isNFSServer(pid) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
	return make([]struct{}, len(names)), make([]error, len(names))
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
