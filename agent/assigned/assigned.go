// Package assigned keeps what the control plane has assigned to a host, of which it sends
// what has changed. It may import proto/tarn/v1.
package assigned

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// Set is all that is assigned to a host as of a revision. The zero value has nothing. The
// assignments in it are never changed.
type Set struct {
	Revision uint64
	replicas int
	byShare  map[string][]*tarnv1.Assignment
}

// Change leads from one set to the next. It has the assignments of some shares, before and after.
type Change struct {
	Revision      uint64
	Before, After []*tarnv1.Assignment
	// Whole says that After is the whole set. Before is empty then.
	Whole bool
}

// Take makes s the set that an answer tells of: it has the whole of it, or what has changed since
// s. Changes of another set are an error, and leave s as it is. The whole set helps then.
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

// Len counts the assignments.
func (s *Set) Len() int { return s.replicas }
