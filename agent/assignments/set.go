package assignments

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// Set holds all assignments of a host at one revision. The zero value is empty. The assignments in it
// are never modified.
type Set struct {
	Revision uint64
	replicas int
	byShare  map[string][]*tarnv1.Assignment
}

// Change is the difference between two sets: the old and the new assignments of the changed shares.
type Change struct {
	Revision      uint64
	Before, After []*tarnv1.Assignment
	// Whole means that After is the complete set. Before is then empty.
	Whole bool
}

// Take updates s from a response, which holds either the full set or a delta, and returns the change.
// A delta against another revision is an error and leaves s unchanged; the caller should then request
// the full set.
func (s *Set) Take(answer *tarnv1.AssignmentsResponse) (Change, error) {
	c := Change{Revision: answer.GetRevision(), After: answer.GetAssignments(), Whole: answer.GetChangesSince() == 0}
	switch {
	case c.Whole:
		s.byShare, s.replicas = make(map[string][]*tarnv1.Assignment, len(c.After)), 0
	case answer.GetChangesSince() != s.Revision:
		return Change{}, fmt.Errorf("assignments have changed since revision %d, and those of revision %d are here", answer.GetChangesSince(), s.Revision)
	}
	for _, id := range answer.GetChangedShares() {
		c.Before = append(c.Before, s.byShare[id]...)
		delete(s.byShare, id)
	}
	for _, a := range c.After {
		s.byShare[a.GetShareId()] = append(s.byShare[a.GetShareId()], a)
	}
	s.Revision, s.replicas = c.Revision, s.replicas+len(c.After)-len(c.Before)
	return c, nil
}

// Len returns the number of assignments.
func (s *Set) Len() int { return s.replicas }

// All returns the assignments, in no order.
func (s *Set) All() (all []*tarnv1.Assignment) {
	for _, list := range s.byShare {
		all = append(all, list...)
	}
	return all
}
