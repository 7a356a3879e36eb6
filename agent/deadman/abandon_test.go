package deadman

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
)

// standIn is a dead-man without a process: it confirms orders until it is told to be stuck.
type standIn struct {
	orders, answers *os.File
	killed          atomic.Bool
	ended           chan struct{}
}

func (p *standIn) Wait() error { <-p.ended; return nil }

func (p *standIn) Kill() {
	if !p.killed.Swap(true) {
		close(p.ended)
	}
	_, _ = p.orders.Close(), p.answers.Close()
}

// answer confirms the first so many orders.
func (p *standIn) answer(first int) {
	scanner := wire.Lines(p.orders)
	for range first {
		var o wire.Order
		if !scanner.Scan() || json.Unmarshal(scanner.Bytes(), &o) != nil {
			return
		}
		_ = wire.WriteLine(p.answers, wire.Answer{Sequence: o.Sequence})
	}
}

// TestStuckDeadmanWithoutReplacementStays: when the agent ends, a dead-man that is stuck is
// all that may yet fence what is armed. With nothing armed it is not left behind.
func TestStuckDeadmanWithoutReplacementStays(t *testing.T) {
	for _, armed := range []bool{true, false} {
		ctx, cancel := context.WithCancel(t.Context())
		var deadman *standIn
		tried := make(chan struct{}, 100)
		d, err := lease.NewDeadman(lease.DeadmanConfig{Patience: 2 * time.Second, Start: func(orders, answers *os.File) (wire.Process, error) {
			if tried <- struct{}{}; deadman != nil {
				return nil, errors.New("no room for another process")
			}
			deadman = &standIn{orders: dup(t, orders), answers: dup(t, answers), ended: make(chan struct{})}
			go deadman.answer(2)
			return deadman, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- d.Run(ctx) }()
		target := wire.Target{PoolDir: "/p", Dataset: "p/a"}
		if err := d.Arm(ctx, []wire.Armed{{Target: target, Deadline: wire.BootTime() + time.Hour}}); err != nil {
			t.Fatal(err)
		}
		if err := d.Arm(ctx, []wire.Armed{{Target: target, Deadline: wire.BootTime() + 2*time.Hour}}); err == nil {
			t.Fatal("a stuck dead-man confirmed")
		}
		if !armed {
			d.Disarm(target)
		}
		for range 2 { // the first dead-man, and one that did not start
			<-tried
		}
		cancel()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if deadman.killed.Load() == armed {
			t.Errorf("armed %v: killed %v", armed, deadman.killed.Load())
		}
		deadman.Kill()
	}
}

// dup is for the dead-man's ends of the pipes, which the agent closes once it has started.
func dup(t *testing.T, f *os.File) *os.File {
	t.Helper()
	fd, err := syscall.Dup(int(f.Fd()))
	if err == nil {
		err = syscall.SetNonblock(fd, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return os.NewFile(uintptr(fd), f.Name())
}
