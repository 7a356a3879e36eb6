package deadman

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
)

// shares are targets of a host with many.
func shares(n int, deadline time.Duration) []wire.Armed {
	many := make([]wire.Armed, n)
	for i := range many {
		many[i] = wire.Armed{PoolDir: "/nowhere", Dataset: fmt.Sprintf("pool/%0100d", i), Deadline: deadline}
	}
	return many
}

// predecessor is an earlier dead-man's socket, which answers when the test says so.
func predecessor(t *testing.T, dir string) net.Listener {
	t.Helper()
	listener, err := net.Listen("unix", filepath.Join(dir, socketName))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// TestOrdersAreReadWhileAPredecessorIsAsked: the agent gets rid of its orders at once, and
// they count after what is inherited.
func TestOrdersAreReadWhileAPredecessorIsAsked(t *testing.T) {
	dir := t.TempDir()
	before := predecessor(t, dir)
	orders, agent := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- Loop(ctx, LoopConfig{In: orders, Out: io.Discard, Dir: dir, Patience: time.Minute, Fence: func(context.Context, wire.Target) error { return nil }})
	}()
	conn, err := before.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	// Nobody has answered yet: one that is stuck never does.
	later := wire.BootTime() + 2*time.Hour
	first := shares(3, later)
	if err := wire.WriteLine(agent, wire.Order{Sequence: 1, Arm: first[:2], Forget: []wire.Target{first[2].Target}}); err != nil {
		t.Fatal(err)
	}
	_ = before.Close() // the dead-man's own socket takes its place
	if err := wire.WriteLine(conn, wire.Answer{Armed: shares(3, later-time.Hour)}); err != nil {
		t.Fatal(err)
	}
	if scanner := wire.Lines(conn); !isHandoverOrder(scanner.Scan(), scanner.Bytes()) {
		t.Fatal("what was handed over is not confirmed")
	}
	var armed []wire.Armed
	until(t, "obeyed", func() bool {
		// Asking ends it only when it is confirmed, which is not done here.
		armed = look(t, dir)
		return len(armed) == 2
	})
	for _, a := range first[:2] {
		if !slices.Contains(armed, a) {
			t.Errorf("armed is %v", armed)
		}
	}
	cancel()
	<-done
	_ = agent.Close()
}

// look asks a dead-man what it has armed, and leaves it at that.
func look(t *testing.T, dir string) []wire.Armed {
	t.Helper()
	conn, err := net.Dial("unix", filepath.Join(dir, socketName))
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	if err := wire.WriteLine(conn, wire.Order{HandOver: true}); err != nil {
		t.Fatal(err)
	}
	a, err := readAnswer(conn)
	if err != nil {
		t.Fatal(err)
	}
	return a.Armed
}

// TestStuckDeadmanOfManySharesIsReplaced: also when what is armed is more than a pipe holds.
func TestStuckDeadmanOfManySharesIsReplaced(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	d, err := lease.NewDeadman(lease.DeadmanConfig{Command: deadmanCommand(dir), Patience: 2 * time.Second}) // a loaded machine needs one for so many
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	many := shares(2000, wire.BootTime()+time.Hour)
	until(t, "armed", func() bool { return d.Arm(ctx, many) == nil })
	old := deadmanPIDs(t, dir)
	for _, pid := range old {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil && !errors.Is(err, syscall.ESRCH) { // one that was replaced just now
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGKILL) }) // it has ended, if all is well
	}
	until(t, "armed by another", func() bool {
		short, stop := context.WithTimeout(ctx, 10*time.Second)
		defer stop()
		err := d.Arm(short, many[:1])
		return err == nil && !slices.ContainsFunc(deadmanPIDs(t, dir), func(pid int) bool { return slices.Contains(old, pid) })
	})
	until(t, "armed for all", func() bool { return len(look(t, dir)) == len(many) })
	all := make([]wire.Target, len(many))
	for i, a := range many {
		all[i] = a.Target
	}
	d.Disarm(all...)
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	until(t, "ended", func() bool { return len(deadmanPIDs(t, dir)) == 0 })
}

// unkillable is a dead-man that hangs in the kernel, where no signal reaches it.
type unkillable struct{ *standIn }

func (unkillable) Kill() {}

// TestDeadmanThatCannotBeKilledHoldsUpNobody: its successor is watched all the same.
func TestDeadmanThatCannotBeKilledHoldsUpNobody(t *testing.T) {
	started := make(chan *standIn, 100)
	d, err := lease.NewDeadman(lease.DeadmanConfig{Patience: 200 * time.Millisecond, Start: func(orders, answers *os.File) (wire.Process, error) {
		p := &standIn{orders: dup(t, orders), answers: dup(t, answers), ended: make(chan struct{})}
		go p.answer(1)
		started <- p
		return unkillable{p}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	first := <-started
	if err := d.Arm(ctx, shares(1, wire.BootTime()+time.Hour)); err == nil {
		t.Fatal("a stuck dead-man confirmed")
	}
	second := <-started
	until(t, "up", d.Up)
	second.Kill()
	third := <-started
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	first.Kill()
	third.Kill()
}
