package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// supervisor names the run file of the process that restarts the nodes. Released builds wrote it.
const supervisor = "keeper"

// Lock makes this process the cluster's supervisor until release is called; a second
// supervisor is refused.
func (c *Cluster) Lock() (release func(), err error) {
	f, err := os.OpenFile(filepath.Join(c.dir, "dev.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock state directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("another tarn dev keeps the cluster in %s", c.dir)
	}
	started, _, err := procState(os.Getpid())
	if err == nil {
		err = writeJSON(c.runFile(supervisor), process{PID: os.Getpid(), Started: started})
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("remember the cluster's supervisor: %w", err)
	}
	return func() { f.Close() }, nil
}

// Down ends the supervisor, if there is one, and every node. A supervisor ends its nodes itself.
func (c *Cluster) Down(ctx context.Context) error {
	p := c.process(supervisor)
	// A stopped process cannot act on the signal that ends it.
	if err := errors.Join(ignoreDone(p.signal(syscall.SIGTERM)), ignoreDone(p.signal(syscall.SIGCONT))); err != nil {
		return fmt.Errorf("end the cluster's supervisor: %w", err)
	}
	if err := c.gone(ctx, supervisor); err != nil {
		return err
	}
	return c.TerminateAll(ctx)
}
