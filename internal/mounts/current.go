package mounts

import (
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// keepFor bounds the age of a table. The kernel tells of mounts, unmounts and remounts, but not of
// a directory or a dataset that is renamed while it stays mounted.
const keepFor = time.Second

// last is one for the process, as its mounts are.
var last cache

type cache struct {
	mu    sync.Mutex
	table Table // nil: none, and watch is closed
	read  time.Time
	// watch is mountinfo, opened before table was read. It is no os.File: Go's poller would
	// take the event.
	watch int
}

// Current is Read, but returns the last table while nothing was mounted or unmounted. The kernel
// needs milliseconds to list a thousand mounts. Safe for concurrent use.
func Current() (Table, error) {
	last.mu.Lock()
	defer last.mu.Unlock()
	if last.table != nil && last.valid() {
		return last.table, nil
	}
	err := last.renew()
	return last.table, err
}

func (c *cache) valid() bool {
	changes, err := unix.Poll([]unix.PollFd{{Fd: int32(c.watch), Events: unix.POLLPRI}}, 0)
	return err == nil && changes == 0 && time.Since(c.read) < keepFor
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
