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

// supervisor is the name of the run file of the `tarn dev` process that holds the cluster's Lock. The
// value must stay, because released builds wrote it.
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

// Down terminates the supervisor, if there is one, and then every node that it has left running.
func (c *Cluster) Down(ctx context.Context) error {
	p := c.process(supervisor)
	// A stopped process cannot handle SIGTERM, so continue it.
	if err := errors.Join(ignoreDone(p.signal(syscall.SIGTERM)), ignoreDone(p.signal(syscall.SIGCONT))); err != nil {
		return fmt.Errorf("end the cluster's supervisor: %w", err)
	}
	if err := c.awaitExit(ctx, supervisor); err != nil {
		return err
	}
	return c.TerminateAll(ctx)
}
