package zfs

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// stuckLimit is the number of unkillable processes per pool at which further commands for that pool
// are refused.
const stuckLimit = 4

// process is a started tool. Exactly one goroutine waits for it.
type process struct {
	inv   invocation
	stop  func()
	began time.Time
	done  chan struct{} // closed when it has ended
	err   error         // of Wait, after done
}

// stuckTable tracks the processes that survived SIGKILL, so that a pool whose commands hang, such as a
// suspended one, does not fill the process table.
type stuckTable struct {
	mu   sync.Mutex
	left map[*process]struct{}
}

// start starts cmd in this process and watches it.
func (s *stuckTable) start(inv invocation, cmd *exec.Cmd) (*process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return s.watch(inv, cmd.Wait, func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // ESRCH: it has ended
	}), nil
}

// watch starts a goroutine that waits for a started process and then removes it from the table.
func (s *stuckTable) watch(inv invocation, wait func() error, stop func()) *process {
	p := &process{inv: inv, stop: stop, began: time.Now(), done: make(chan struct{})}
	go func() {
		p.err = wait()
		close(p.done)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.left, p)
	}()
	return p
}

// await waits for p to exit. If ctx ends first, it kills the process group. A process that still does
// not exit, because it is blocked in the kernel, is recorded as stuck.
func (s *stuckTable) await(ctx context.Context, p *process) error {
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
	}
	p.kill()
	s.leave(p, killGrace)
	return ctx.Err()
}

// leave waits up to grace for p to exit and reports whether it did. If not, it records p as stuck.
func (s *stuckTable) leave(p *process, grace time.Duration) (ended bool) {
	select {
	case <-p.done:
		return true
	case <-time.After(grace):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-p.done:
		return true
	default:
	}
	if s.left == nil {
		s.left = map[*process]struct{}{}
	}
	s.left[p] = struct{}{}
	return false
}

// kill kills the tool and its children. It does nothing if the tool has exited, because its pid may
// have been reused.
func (p *process) kill() {
	select {
	case <-p.done:
	default:
		p.stop()
	}
}

// check returns ErrHung if the command's pool already has stuckLimit stuck processes.
func (s *stuckTable) check(inv invocation) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest *process
	pool, n := poolOf(inv.object), 0
	for p := range s.left {
		if poolOf(p.inv.object) != pool {
			continue
		}
		if n++; oldest == nil || p.began.Before(oldest.began) {
			oldest = p
		}
	}
	if n < stuckLimit {
		return nil
	}
	return &Error{
		Op: inv.op, Object: inv.object, Class: ErrHung,
		Text: fmt.Sprintf("not run: %d earlier commands of pool %s cannot be ended, the oldest, %s, since %v",
			n, pool, oldest.inv.line(), time.Since(oldest.began).Round(time.Second)),
		Next: fmt.Sprintf("look at zpool status %s: it is probably suspended; repair its disks and run zpool clear %s", pool, pool),
	}
}
