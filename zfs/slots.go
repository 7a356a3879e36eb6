package zfs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tarn/internal/loop"
)

// zfs-fuse serves all commands of the machine with eight threads (IOCTLQUEUE_WORKERS in its
// cmd_listener.c), and each send and each receive occupies one for its whole duration. Eight receives
// whose sends wait for a thread would deadlock. Three of each leave two threads for other commands.
// All agents on a machine share the limit through lock files next to the daemon's socket.
const (
	fuseStreams = 3
	fuseRunDir  = "/var/run/zfs"
	// fuseMounts is 1 because concurrent mounts interleave their names in the pipe to zfs-fuse's
	// listener. The listener then waits forever for a name of a bogus length, which hangs every
	// filesystem of the machine (seen on 0.7.0).
	fuseMounts = 1
	// fuseRetry is the polling interval while other processes hold all slots.
	fuseRetry = 20 * time.Millisecond
)

// slots is a semaphore shared by all processes on this machine. A nil *slots has no limit. It is safe
// for concurrent use.
type slots struct {
	name string
	idle chan int
}

func newSlots(name string, n int) *slots {
	s := &slots{name: name, idle: make(chan int, n)}
	for i := range n {
		s.idle <- i
	}
	return s
}

// take waits for a slot. The function that it returns gives the slot back.
func (s *slots) take(ctx context.Context) (give func(), err error) {
	if s == nil {
		return func() {}, nil
	}
	for {
		select {
		case i := <-s.idle:
			if unlock, ok := s.lock(i); ok {
				return func() { unlock(); s.idle <- i }, nil
			}
			s.idle <- i
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if loop.Sleep(ctx, fuseRetry) != nil {
			return nil, ctx.Err()
		}
	}
}

// lock takes the file lock of slot i. ok is false if another process holds it. If the lock file cannot
// be created, the limit applies only within this process.
func (s *slots) lock(i int) (unlock func(), ok bool) {
	f, err := os.OpenFile(filepath.Join(fuseRunDir, "tarn-"+s.name+"-"+strconv.Itoa(i)), os.O_RDWR|os.O_CREATE|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return func() {}, true
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		_ = f.Close()
		return nil, false
	}
	return func() { _ = f.Close() }, true
}

// mountQueue serves the callers of this process in the order of their arrival. If each polled the
// lock file, one of them could lose every time until its deadline.
var mountQueue = make(chan struct{}, fuseMounts)

// takeMountSlot waits for the right to mount. The next process in line holds a second lock meanwhile,
// so that a process with a long queue cannot keep the others out.
func takeMountSlot(ctx context.Context) (give func(), err error) {
	select {
	case mountQueue <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	leaveLine, err := newSlots("next-mount", 1).take(ctx)
	if err == nil {
		give, err = newSlots("mount", fuseMounts).take(ctx)
		leaveLine()
	}
	if err != nil {
		<-mountQueue
		return nil, err
	}
	unlock := give
	return func() { unlock(); <-mountQueue }, nil
}

// Alone takes the machine-wide lock that serializes mounting commands on zfs-fuse. It also prepares
// the filesystems that the command will unmount, for at most a second each. Call it before running
// zfs(8) with args, and call after once that has exited. With the kernel module it does nothing.
func Alone(ctx context.Context, args []string) (after func(), err error) {
	if KernelModule() || !mountsSomething(args) {
		return func() {}, nil
	}
	after, err = takeMountSlot(ctx)
	switch {
	case err != nil:
	case movesMounts(args):
		settleBelow(args[2:])
	case renamesDataset(args):
		unmountBelow(args[1])
	}
	return after, err
}

// alone is the context key for commands whose caller already holds the lock of Alone. They also bypass
// the queue, because the commands in it may be waiting for that lock.
type alone struct{}

func isAlone(ctx context.Context) bool { return ctx.Value(alone{}) != nil }

func renamesDataset(args []string) bool {
	return len(args) == 3 && args[0] == "rename" && !strings.Contains(args[1], "@")
}

func mountsSomething(args []string) bool {
	if len(args) < 2 {
		return false
	}
	switch args[0] {
	case "mount", "create", "clone", "rename":
		return true
	}
	return movesMounts(args)
}
