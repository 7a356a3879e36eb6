// Package assigned keeps what the control plane has assigned to a host, of which it sends
// what has changed. It may import proto/tarn/v1.
package assigned

import (
	"fmt"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// Set is all that is assigned to a host as of a revision. Neither a set nor the assignments
// in it are ever changed.
type Set struct {
	Revision    uint64
	Assignments []*tarnv1.Assignment
	// Change leads from the set before to this one. It is nil if the set came whole.
	Change *Change
}

// Change is the assignments of some shares, before and after.
type Change struct {
	Before, After []*tarnv1.Assignment
}

// After returns the set that an answer tells of: it has the whole of it, or what has
// changed since s. Changes of another set are an error; the whole set helps then.
func (s Set) After(answer *tarnv1.AssignmentsResponse) (Set, error) {
	next := Set{Revision: answer.GetRevision(), Assignments: answer.GetAssignments()}
	if answer.GetChangesSince() == 0 {
		return next, nil
	}
	if answer.GetChangesSince() != s.Revision {
		return s, fmt.Errorf("assignments have changed since revision %d, and those of revision %d are here", answer.GetChangesSince(), s.Revision)
	}
	changed := make(map[string]bool, len(answer.GetChangedShares()))
	for _, id := range answer.GetChangedShares() {
		changed[id] = true
	}
	next.Change = &Change{After: answer.GetAssignments()}
	next.Assignments = slices.Grow(next.Assignments, len(s.Assignments))
	for _, a := range s.Assignments {
		if changed[a.GetShareId()] {
			next.Change.Before = append(next.Change.Before, a)
		} else {
			next.Assignments = append(next.Assignments, a)
		}
	}
	return next, nil
}
