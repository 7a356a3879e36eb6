package mirror

import (
	"errors"
	"io"
	"sync"

	tarnv1 "tarn/proto/tarn/v1"
)

var errNotAdmitted = errors.New("the caller has no running replica of this share")

// caller is the other end of a connection to a brick.
type caller struct {
	hostID, replicaID string
	// leaving says that the caller knows that its replica is being deleted, and so serves no clients.
	leaving bool
}

// inbound holds the connections of other hosts to one brick, and decides who may have one. The zero
// value admits no caller.
type inbound struct {
	mu       sync.Mutex
	assigned *tarnv1.Assignment
	open     map[io.Closer]caller
}

// admits reports whether the assignment lets a caller use the brick. A leaving host that has not heard
// of its deletion is refused: with the other leaving brick it could take writes that the remaining one
// never gets. A suspended brick admits no caller, so that it does not heal with one that was replaced.
func admits(a *tarnv1.Assignment, c caller) bool {
	i, state := Slot(a.GetMirror(), c.replicaID)
	if i < 0 || a.GetSuspended() || a.GetRole() != tarnv1.Role_ROLE_ACTIVE || a.GetMirror().GetSlots()[i].GetHostId() != c.hostID {
		return false
	}
	return state == tarnv1.SlotState_SLOT_STATE_COMPLETE || state == tarnv1.SlotState_SLOT_STATE_FILLING ||
		state == tarnv1.SlotState_SLOT_STATE_LEAVING && c.leaving
}

// allow applies a new assignment, and closes the connections that it does not admit.
func (in *inbound) allow(a *tarnv1.Assignment) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.assigned = a
	for conn, c := range in.open {
		if !admits(a, c) {
			_ = conn.Close() // its goroutine notices, and calls leave
		}
	}
}

// check returns an error unless the caller is admitted now.
func (in *inbound) check(c caller) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !admits(in.assigned, c) {
		return errNotAdmitted
	}
	return nil
}

// enter records a caller's connection to the brick, unless the caller is not admitted any more.
func (in *inbound) enter(conn io.Closer, c caller) (leave func(), err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !admits(in.assigned, c) {
		return nil, errNotAdmitted
	}
	if in.open == nil {
		in.open = map[io.Closer]caller{}
	}
	in.open[conn] = c
	return func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		delete(in.open, conn)
	}, nil
}
