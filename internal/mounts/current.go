package mounts

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// keepFor is the maximum age of the cached table. The kernel signals mounts, unmounts and remounts,
// but not the renaming of a directory or dataset that stays mounted.
const keepFor = time.Second

// last is the cached table. It is global because the mounts are the same for the whole process.
var last cache

type cache struct {
	mu    sync.Mutex
	table Table // nil if nothing is cached; watch is then closed
	read  time.Time
	// watch is a descriptor of mountinfo, opened before table was read and polled for changes. It is
	// not an os.File, because Go's poller would consume the event.
	watch int
}

// Current is like Read, but returns a cached table if the mounts have not changed, because the kernel
// needs milliseconds to list a thousand mounts. It is safe for concurrent use.
func Current() (Table, error) {
	last.mu.Lock()
	defer last.mu.Unlock()
	if last.table != nil && last.valid() {
		return last.table, nil
	}
	err := last.renew()
	return last.table, err
}

func (c *cache) valid() bool { return !hasChanged(c.watch) && time.Since(c.read) < keepFor }

// hasChanged consumes the event of a descriptor of mountinfo.
func hasChanged(watch int) bool {
	changes, err := unix.Poll([]unix.PollFd{{Fd: int32(watch), Events: unix.POLLPRI}}, 0)
	return err != nil || changes != 0
}

var (
	changes     atomic.Uint64
	changeWatch = sync.OnceValues(func() (int, error) { return unix.Open(file, unix.O_RDONLY|unix.O_CLOEXEC, 0) })
)

// Changes returns a number that has grown if the mounts have changed since an earlier call. It does not read them.
func Changes() uint64 {
	if watch, err := changeWatch(); err != nil || hasChanged(watch) {
		return changes.Add(1)
	}
	return changes.Load()
}

func (c *cache) renew() (err error) {
	if c.table != nil {
		_ = unix.Close(c.watch) // nothing was written
	}
	c.table, c.read = nil, time.Now()
	if c.watch, err = unix.Open(file, unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
		return fmt.Errorf("list mounts: open %s: %w", file, err)
	}
	if c.table, err = Read(); err != nil {
		_ = unix.Close(c.watch)
	}
	return err
}
