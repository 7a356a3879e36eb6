package client

import (
	"github.com/google/uuid"

	tarnv1 "tarn/proto/tarn/v1"
)

// mintIDs sets the id in a request that creates something, so that a retry cannot create it twice. An
// id that the caller has set is kept.
func mintIDs(msg any) {
	if key := idempotencyKey(msg); key != nil && *key == "" {
		*key = newID()
	}
}

func idempotencyKey(msg any) *string {
	switch m := msg.(type) {
	case *tarnv1.CreateShareTypeRequest:
		return &m.Id
	case *tarnv1.CreateShareRequest:
		return &m.Id
	case *tarnv1.CreateReplicaRequest:
		return &m.Id
	case *tarnv1.CreateSnapshotRequest:
		return &m.Id
	case *tarnv1.AllowAccessRequest:
		return &m.Id
	case *tarnv1.CreateShareNetworkRequest:
		return &m.Id
	case *tarnv1.CreateLockRequest:
		return &m.Id
	case *tarnv1.PromoteReplicaRequest:
		return &m.OpId
	}
	return nil
}

// newID returns a version 7 UUID.
func newID() string { return uuid.Must(uuid.NewV7()).String() }
