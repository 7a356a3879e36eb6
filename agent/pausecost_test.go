package agent

import (
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/assignments"
	tarnv1 "tarn/proto/tarn/v1"
)

// operations counts the calls of the storage, by name.
type operations map[string]int

// cost edits all assignments, and counts the calls of the storage until each replica has reported that it is done.
func (s *slowTree) cost(edit func(*tarnv1.Assignment), done func(*tarnv1.ReplicaReport) bool) operations {
	var mu sync.Mutex
	counted := operations{}
	allDone := func() bool {
		for _, as := range s.replicas.Assignments() {
			if !done(s.replicas.Report(as.GetReplicaId())) {
				return false
			}
		}
		return true
	}
	s.SetHooks(func(_ int, op, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		counted[op]++
		return nil
	}, nil)
	defer s.SetHooks(nil, nil)
	var next []*tarnv1.Assignment
	for _, as := range s.replicas.Assignments() {
		next = append(next, proto.CloneOf(as))
		edit(next[len(next)-1])
	}
	s.replicas.Apply(assignments.Change{After: next})
	for synctest.Wait(); !allDone(); synctest.Wait() {
		<-time.After(time.Millisecond)
	}
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(counted)
}

// Each set is a process. The engine merges the reads of one kind that the members make together.
func TestCallsOfTheStorageInAPause(t *testing.T) {
	for _, n := range []int{3, 30} {
		synctest.Test(t, func(t *testing.T) {
			s := newSlowTree(t, n, 0, "", func(s *slowTree) { s.patient = true })
			<-time.After(10 * time.Second)
			stop := s.cost(
				func(as *tarnv1.Assignment) { as.Role, as.OpId = tarnv1.Role_ROLE_FENCED, "op" },
				func(r *tarnv1.ReplicaReport) bool { return r.GetDemoteAck() != nil })
			start := s.cost(
				func(as *tarnv1.Assignment) { as.Role, as.OpId, as.Epoch = tarnv1.Role_ROLE_ACTIVE, "", 2 },
				(*tarnv1.ReplicaReport).GetWritable)
			if want := (operations{"get": 3 * n, "list": 2*n + 1, "unmount": n, "set": n, "snapshot": 1}); !maps.Equal(stop, want) {
				t.Errorf("%d members stop with %v, want %v", n, stop, want)
			}
			if want := (operations{"get": n, "mount": n, "set": n}); !maps.Equal(start, want) {
				t.Errorf("%d members start with %v, want %v", n, start, want)
			}
		})
	}
}
