package deadman

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/internal/loop"
)

// troubledSteps are steps of a fence, of which one fails or hangs. They record when the others were done.
type troubledSteps struct {
	step, victim string // "" is the victim for all shares
	hangs        bool
	released     chan struct{}
	done         sync.Map // time.Time, by step and replica
}

func (s *troubledSteps) hits(step, replica string) bool {
	return step == s.step && (s.victim == "" || s.victim == replica)
}

func (s *troubledSteps) run(step, replica string, timeout <-chan struct{}) error {
	if !s.hits(step, replica) {
		s.done.LoadOrStore(step+replica, time.Now())
		return nil
	}
	if s.hangs {
		select {
		case <-s.released:
		case <-timeout:
		}
	}
	return errors.New(step + " fails")
}

// fencer returns steps that ignore their timeouts, except for the one that has a goroutine of its own.
func (s *troubledSteps) fencer() fencer {
	return fencer{
		recorded: func(_, id string) (string, bool, error) { return "", true, s.run("recorded", id, nil) },
		locate: func(ctx context.Context, id, name string) string {
			_ = s.run("locate", id, ctx.Done())
			return name
		},
		sever:     func(_ context.Context, id, _ string) error { return s.run("sever", id, nil) },
		kill:      func(_, _ context.Context, id string) error { return s.run("kill", id, nil) },
		dataset:   func(t wire.Target) error { return s.run("dataset", t.Replica, nil) },
		newcomers: func(t wire.Target) error { return s.run("newcomers", t.Replica, nil) },
	}
}

var fenceSteps = []string{"recorded", "locate", "sever", "kill", "dataset", "newcomers"}

func TestNoStepHoldsUpTheFence(t *testing.T) {
	for _, step := range fenceSteps {
		for _, c := range []struct {
			shares int
			victim string
		}{{1, ""}, {200, "r7"}, {200, ""}} {
			for _, hangs := range []bool{false, true} {
				t.Run(fmt.Sprint(step, c, hangs), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						checkFence(t, &troubledSteps{step: step, victim: c.victim, hangs: hangs, released: make(chan struct{})}, c.shares)
					})
				})
			}
		}
	}
}

// checkFence lets leases end under the dead-man's loop, with the least grace that the default lease.enforcement allows.
func checkFence(t *testing.T, s *troubledSteps, shares int) {
	const length, grace = 10 * time.Second, time.Second
	var armed []wire.Armed
	for i := range shares {
		id := fmt.Sprint("r", i)
		armed = append(armed, wire.Armed{Engine: conf.StorageZFS, Dataset: "tank/" + id, Replica: id, Deadline: length})
	}
	order, _ := json.Marshal(map[string]any{"seq": 1, "arm": armed, "grace": grace})
	ctx, cancel := context.WithTimeout(t.Context(), length+grace)
	defer cancel()
	defer close(s.released)
	start, told := time.Now(), time.Duration(0)
	_ = Loop(ctx, LoopConfig{
		In: bytes.NewReader(order), Out: io.Discard, Clock: func() time.Duration { return time.Since(start) },
		Grace: func(d time.Duration) { told = d },
		Fence: func(lapse context.Context, t wire.Target) error { return s.fencer().fence(lapse, t, told) },
	})
	for _, a := range armed {
		if s.hangs && s.hits("recorded", a.Replica) {
			if _, done := s.done.Load("dataset" + a.Replica); done {
				t.Fatalf("%s was fenced without its record", a.Replica)
			}
			continue
		}
		for _, step := range fenceSteps {
			if at, done := s.done.Load(step + a.Replica); !s.hits(step, a.Replica) && (!done || at.(time.Time).Sub(start) > length+grace/2) {
				t.Fatalf("step %s of %s was not done in half of the grace", step, a.Replica)
			}
		}
	}
}

func TestSlowKillOutlastsItsAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		kill := lasting(func(ctx context.Context, _ string) error {
			select {
			case <-time.After(5 * severTimeout / 2):
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		for attempt, done := range []bool{false, false, true} {
			if err := inTime(func(ctx context.Context) error { return kill(ctx, t.Context(), "r1") }); (err == nil) != done {
				t.Errorf("attempt %d, after %s: %v", attempt, time.Since(begun), err)
			}
		}
	})
}

// The agent starts the bound programs again once its order is confirmed, and the slow kill must not reach them.
func TestKillEndsWhenTheLeaseReturns(t *testing.T) {
	target := wire.Target{Engine: conf.StorageZFS, Dataset: "tank/r1", Replica: "r1"}
	for name, back := range map[string]map[string]any{
		"lease":          {"seq": 2, "arm": []wire.Armed{{Target: target, Deadline: time.Hour}}},
		"standing right": {"seq": 2, "forget": []wire.Target{target}},
	} {
		for _, after := range []time.Duration{severTimeout / 2, severTimeout + 50*time.Millisecond, 3 * severTimeout} {
			t.Run(fmt.Sprint(name, after), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkKillEnds(t, target, back, after) })
			})
		}
	}
}

// checkKillEnds sends the order back when the target's lease has been over for a time.
func checkKillEnds(t *testing.T, target wire.Target, back map[string]any, after time.Duration) {
	steps, start, ended := (&troubledSteps{}).fencer(), time.Now(), make(chan time.Duration, 10)
	steps.kill = lasting(func(ctx context.Context, _ string) error {
		<-ctx.Done()
		ended <- time.Since(start)
		return ctx.Err()
	})
	in, orders := io.Pipe()
	defer orders.Close()
	go func() {
		_ = Loop(t.Context(), LoopConfig{
			In: in, Out: io.Discard, Clock: func() time.Duration { return time.Since(start) },
			Fence: func(lapse context.Context, t wire.Target) error { return steps.fence(lapse, t, 0) },
		})
	}()
	err := json.NewEncoder(orders).Encode(map[string]any{"seq": 1, "arm": []wire.Armed{{Target: target, Deadline: time.Second}}})
	time.Sleep(time.Second + after)
	if err := errors.Join(err, json.NewEncoder(orders).Encode(back)); err != nil {
		t.Fatal(err)
	}
	if at := <-ended; at != time.Second+after {
		t.Errorf("the lease returned after %s, and the kill ended after %s", time.Second+after, at)
	}
}

// A short renewal cancels the kill, and is over before the slow fence of the dataset returns.
func TestCancelledKillIsRepeatedAtTheNextDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := wire.Target{Engine: conf.StorageZFS, Dataset: "tank/r1", Replica: "r1"}
		steps, start, killed := (&troubledSteps{}).fencer(), time.Now(), make(chan bool, 10)
		steps.dataset = func(wire.Target) error { time.Sleep(fenceTimeout); return nil }
		steps.kill = lasting(func(ctx context.Context, _ string) error {
			err := loop.Sleep(ctx, time.Second)
			killed <- err == nil
			return err
		})
		in, orders := io.Pipe()
		defer orders.Close()
		go func() {
			_ = Loop(t.Context(), LoopConfig{
				In: in, Out: io.Discard, Clock: func() time.Duration { return time.Since(start) },
				Fence: func(lapse context.Context, t wire.Target) error { return steps.fence(lapse, t, 0) },
			})
		}()
		for seq, deadline := range []time.Duration{time.Second, 3 * time.Second} {
			if err := json.NewEncoder(orders).Encode(map[string]any{"seq": seq + 1, "arm": []wire.Armed{{Target: target, Deadline: deadline}}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(deadline + time.Second/2)
		}
		if time.Sleep(time.Minute); len(killed) != 2 || <-killed || !<-killed {
			t.Error("the bound programs have outlived the second deadline")
		}
	})
}
