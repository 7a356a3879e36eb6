package workers

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"tarn/agent/assignments"
	"tarn/agent/conf"
	tarnv1 "tarn/proto/tarn/v1"
)

// fakeFactory makes no worker.
type fakeFactory struct{ made, over func(*tarnv1.Assignment) }

func (f fakeFactory) Make(a *tarnv1.Assignment) (Driver, error) {
	f.made(a)
	return nil, errors.New("no worker")
}

func (f fakeFactory) Refused(*tarnv1.Assignment, error) {}

func (f fakeFactory) Failed() {}

func (f fakeFactory) Left(a *tarnv1.Assignment) { f.over(a) }

// A worker that is slow to stop holds up neither the assignments of others nor those that
// come later; what follows it on its replica begins when it has ended.
func TestAssignmentsDoNotWaitForWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex // of made and left
		var made, left []string
		release := make(chan struct{})
		f := fakeFactory{
			made: func(a *tarnv1.Assignment) {
				mu.Lock()
				made = append(made, a.GetReplicaId()+" on "+a.GetPool())
				mu.Unlock()
				if a.GetPool() == "slow" {
					<-release
				}
			},
			over: func(a *tarnv1.Assignment) {
				mu.Lock()
				defer mu.Unlock()
				left = append(left, a.GetReplicaId()+" on "+a.GetPool())
			},
		}
		w := NewSupervisor(NewSet(conf.Layout{}), f, func() {}, func() {}, slog.New(slog.DiscardHandler))
		apply := func(all ...*tarnv1.Assignment) { w.Apply(assignments.Change{Whole: true, After: all}) }
		w.Begin(t.Context())
		apply(&tarnv1.Assignment{ReplicaId: "one", Pool: "slow"})
		synctest.Wait()
		heard := make(chan struct{})
		go func() {
			defer close(heard)
			apply()
			apply(&tarnv1.Assignment{ReplicaId: "one", Pool: "second"})
			apply(&tarnv1.Assignment{ReplicaId: "one", Pool: "third"}, &tarnv1.Assignment{ReplicaId: "other", Pool: "tank"})
		}()
		synctest.Wait()
		select {
		case <-heard:
		default:
			t.Error("assignments wait for a worker that leaves")
		}
		if want := []string{"one on slow", "other on tank"}; !slices.Equal(made, want) || len(left) > 0 {
			t.Errorf("made %v, left %v; want %v and none while one is at work", made, left, want)
		}
		if !w.isLeaving("one", "slow") || w.isLeaving("one", "third") || w.isLeaving("other", "tank") {
			t.Error("who is leaving is not known")
		}
		close(release)
		synctest.Wait()
		if want := []string{"one on slow", "other on tank", "one on third"}; !slices.Equal(made, want) {
			t.Errorf("made %v, want %v", made, want)
		}
		if want := []string{"one on slow", "one on second"}; !slices.Equal(left, want) || len(w.leaving) > 0 {
			t.Errorf("left %v, want %v", left, want)
		}
		apply()
		w.Wait()
	})
}
