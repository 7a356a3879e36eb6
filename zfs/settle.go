package zfs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"tarn/internal/loop"
	"tarn/internal/mounts"
)

const (
	// settleDeadline bounds the wait for a daemon that may be dead.
	settleDeadline = time.Second
	// settleAsks is the maximum number of requests that settle sends. If the kernel does not report
	// the queue's length, all are sent: each reply proves that more of the queue was read.
	settleAsks = 8
	// letGoTick is the interval at which a fenced filesystem is checked for users. It must be less
	// than settleTime.
	letGoTick = time.Second / 2

	openPath = 0o10000000 // O_PATH of Linux
)

// mountRef keeps a zfs-fuse filesystem alive until its daemon has read all requests that the kernel
// has queued for it.
//
// FUSE notifies the daemon of a close asynchronously, and removing the last mount discards pending
// notifications. The daemon then counts the file as still open and retries the teardown forever, while
// holding the lock under which it reads requests for all its filesystems. Every zfs-fuse mount of the
// machine hangs until the daemon is killed. On 0.7.0 this follows one in ten unmounts right after a
// close, and nearly all on a busy machine.
//
// A mountRef is a second, detached mount of the filesystem. After the unmount no new requests can
// arrive, settle waits for the queued ones, and closing the mountRef then tears the filesystem down.
// Linux before 5.2 has no detached mounts, so there settle runs before the unmount, and a close
// between the two can still cause the hang. With the kernel module a mountRef does nothing.
type mountRef struct {
	of   mount
	file *os.File // nil: none
}

func newMountRef(m mount) mountRef {
	if !m.fuse {
		return mountRef{}
	}
	f, err := cloneMount(m.dir)
	if err != nil {
		settle(m, m.dir)
		return mountRef{}
	}
	return mountRef{m, f}
}

// release waits at most settleDeadline for the daemon, and then closes the mountRef.
func (h mountRef) release() {
	if h.file == nil {
		return
	}
	settle(h.of, fmt.Sprintf("/proc/self/fd/%d", h.file.Fd()))
	_ = h.file.Close() // nothing was written through it
}

// lingering counts the mountRefs of fenced filesystems that are still in use.
var lingering atomic.Int64

// releaseWhenUnused releases the mountRef in the background, once no process uses the detached filesystem.
func (h mountRef) releaseWhenUnused() {
	lingering.Add(1)
	go func() {
		defer lingering.Add(-1)
		tick := time.Tick(letGoTick)
		for len(deviceHolders(h.of.device)) > 0 {
			<-tick
		}
		h.release()
	}()
}

// AwaitFenced waits until the files are closed that were open when this process fenced a zfs-fuse filesystem, or until
// ctx ends. A process calls it before it exits: a close after that hangs the daemon, as mountRef explains.
func AwaitFenced(ctx context.Context) {
	for lingering.Load() > 0 && loop.Sleep(ctx, letGoTick) == nil {
	}
}

// settle waits, at most settleDeadline, until the daemon has read all requests queued for a
// filesystem. dir is any path in that filesystem.
func settle(m mount, dir string) {
	done := make(chan struct{})
	go func() { // a dead daemon blocks only this goroutine
		defer close(done)
		for range settleAsks {
			if err := pingDaemon(dir); err != nil {
				return
			}
			if n, known := pendingRequests(m.device); known && n == 0 {
				return
			}
		}
	}()
	select {
	case <-done:
	case <-time.After(settleDeadline):
	}
}

// pingDaemon calls statfs, which the kernel never answers from its cache. The daemon reads requests in
// order, so a reply shows that it has read the earlier ones.
func pingDaemon(dir string) error {
	var st syscall.Statfs_t
	return syscall.Statfs(dir, &st)
}

// pendingRequests returns the number of requests that the daemon has not answered, from the file
// "waiting" of the FUSE control filesystem. known is false if that is not mounted.
func pendingRequests(device string) (n int, known bool) {
	_, minor, _ := strings.Cut(device, ":")
	text, err := os.ReadFile(filepath.Join("/sys/fs/fuse/connections", minor, "waiting"))
	if err != nil {
		return 0, false
	}
	_, err = fmt.Sscan(string(text), &n)
	return n, err == nil
}

// settleBelow calls settle for datasets and their descendants. It prepares for a zfs command that
// unmounts them itself, without a mountRef.
func settleBelow(datasets []string) {
	for _, m := range fuseMountsBelow(datasets...) {
		settle(m, m.dir)
	}
}

// unmountBelow unmounts a dataset and its descendants for a command that needs them unmounted, since
// an agent may have remounted them in the meantime. Busy mounts stay, and the command then reports the
// error.
func unmountBelow(dataset string) {
	for _, m := range slices.Backward(fuseMountsBelow(dataset)) {
		_ = unmount(m)
	}
}

// fuseMountsBelow returns the zfs-fuse mounts of datasets and their descendants, or none if the mount
// table cannot be read.
func fuseMountsBelow(datasets ...string) []mount {
	if len(datasets) == 0 {
		return nil
	}
	table, _ := mounts.Current()
	return zfsMounts(table, func(m *mounts.Mount) bool {
		of := func(name string) bool { return m.Source == name || strings.HasPrefix(m.Source, name+"/") }
		return m.Type == "fuse.zfs" && slices.ContainsFunc(datasets, of)
	})
}

// movesMounts reports whether a command changes mountpoint or canmount, which makes zfs(8) unmount and
// mount.
func movesMounts(args []string) bool {
	if len(args) < 3 || args[0] != "set" && args[0] != "inherit" {
		return false
	}
	prop, _, _ := strings.Cut(args[1], "=")
	return prop == PropMountpoint || prop == PropCanMount
}

// isMountRef reports whether a /proc/PID/fd link is a mountRef: an O_PATH descriptor in a process that
// runs this executable. It keeps no file open.
func isMountRef(link string) bool {
	proc, number := filepath.Dir(filepath.Dir(link)), filepath.Base(link)
	if filepath.Base(filepath.Dir(link)) != "fd" {
		return false
	}
	info, err := os.ReadFile(filepath.Join(proc, "fdinfo", number))
	if err != nil || !pathOnly(string(info)) {
		return false
	}
	ours, err1 := os.Stat("/proc/self/exe")
	theirs, err2 := os.Stat(filepath.Join(proc, "exe"))
	return err1 == nil && err2 == nil && os.SameFile(ours, theirs)
}

// pathOnly reports whether the content of /proc/PID/fdinfo/N has the flag O_PATH (proc_pid_fdinfo(5)).
func pathOnly(info string) bool {
	for line := range strings.Lines(info) {
		if octal, ok := strings.CutPrefix(line, "flags:"); ok {
			var flags uint64
			_, err := fmt.Sscanf(strings.TrimSpace(octal), "%o", &flags)
			return err == nil && flags&openPath != 0
		}
	}
	return false
}
