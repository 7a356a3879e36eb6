package schedule

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// ReplacesKey is the metadata key of a replica that a drain made. Its value is the id of the
// replica that it replaces. With it an interrupted drain can go on, because PlanDrain derives
// every step from the replicas alone.
const ReplacesKey = "tarn:replaces"

// DrainShare is a share with a replica on a draining host.
type DrainShare struct {
	ShareID string
	// Name of the share, for DrainStep.Reason.
	Name string
	// ReplicationType of the share. UNSPECIFIED means that it cannot move.
	ReplicationType tarnv1.ReplicationType
	// Promoting is true while a promotion runs.
	Promoting bool
	Replicas  []DrainReplica
}

// DrainReplica is one of a share's replicas.
type DrainReplica struct {
	ID string
	// Replaces is the value of ReplacesKey.
	Replaces string
	// Host is the name of its host. Draining and Down are the state of that host.
	Host     string
	Draining bool
	Down     bool
	// Owner is true for the replica that may write.
	Owner  bool
	Status tarnv1.Status
	State  tarnv1.ReplicaState
	// Keyless is true if the share is encrypted and the host has not reported its key.
	Keyless bool
	// Unreachable says why clients could not reach it as the active replica, or "".
	Unreachable string
	// Targeted is true if the drain of its host has a target. Then only the replica there, whose id
	// is Successor, takes its place.
	Targeted  bool
	Successor string
}

// DrainAction is the kind of a drain's next step for a replica.
type DrainAction int

// The actions of a drain.
const (
	// DrainWait: nothing can be done now. Reason explains the wait.
	DrainWait DrainAction = iota
	// DrainCreate: add a replica elsewhere with ReplacesKey = ReplicaID.
	DrainCreate
	// DrainPromote: promote ReplicaID, which is elsewhere.
	DrainPromote
	// DrainDelete: ReplicaID on the draining host is replaced; delete it.
	DrainDelete
)

// DrainStep is the next step for one replica on a draining host.
type DrainStep struct {
	Action DrainAction
	// Leaving is the id of the replica on the draining host.
	Leaving string
	// ReplicaID is the replica that the action applies to.
	ReplicaID string
	// Reason is one sentence for the operator; set with DrainWait.
	Reason string
	// NeedsOperator is true if the wait does not end by itself.
	NeedsOperator bool
}

// PlanDrain returns one step for each replica of the share that is on a draining host and is not
// being removed yet, in the order of the replicas. At most one step creates or promotes; the
// others wait.
//
// A replica is deleted only when its replacement is active or in sync. So the share never has
// fewer good copies than before.
func PlanDrain(share DrainShare) []DrainStep {
	var steps []DrainStep
	busy := share.Promoting
	for i := range share.Replicas {
		r := &share.Replicas[i]
		if !r.Draining || leaving(r.Status) {
			continue
		}
		step := share.next(r)
		step.Leaving = r.ID
		switch {
		case share.Promoting:
			step = DrainStep{Leaving: r.ID, Reason: share.say("waits for the promotion that is running")}
		case step.Action == DrainWait:
		case busy:
			step = DrainStep{Leaving: r.ID, Reason: share.say("waits for another of its replicas to move")}
		default:
			busy = true
		}
		steps = append(steps, step)
	}
	return steps
}

// leaving reports whether a status means that a replica is already being deleted or unmanaged.
func leaving(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_DELETING, tarnv1.Status_STATUS_UNMANAGE_STARTING, tarnv1.Status_STATUS_UNMANAGE_ERROR,
		tarnv1.Status_STATUS_MANAGE_ERROR_UNMANAGE_STARTING:
		return true
	}
	return false
}

// beingAdopted reports whether a status means that the adoption of a dataset is incomplete. tarn must
// not move or delete it yet.
func beingAdopted(st tarnv1.Status) bool {
	return st == tarnv1.Status_STATUS_MANAGE_STARTING || st == tarnv1.Status_STATUS_MANAGE_ERROR
}

func (s *DrainShare) say(what string) string {
	return fmt.Sprintf("share %s (%s) %s", s.Name, s.ShareID, what)
}

func (s *DrainShare) next(r *DrainReplica) DrainStep {
	if s.ReplicationType == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		return DrainStep{NeedsOperator: true, Reason: s.say(fmt.Sprintf("is not replicated, so tarn cannot move it: allow that with `tarn share set %s --replication-type dr`, or delete it", s.ShareID))}
	}
	if r.Owner && r.Down && len(s.Replicas) == 1 {
		return DrainStep{NeedsOperator: true, Reason: s.say("has its only replica on this host, which is down: it is served again when the host is back, or given up with `tarn share delete " + s.ShareID + " --force`")}
	}
	if r.Owner && r.Down {
		return DrainStep{NeedsOperator: true, Reason: s.say("has its active replica on this host, which is down: `tarn host failover " + r.Host + "` takes over what it served")}
	}
	if beingAdopted(r.Status) {
		return DrainStep{NeedsOperator: r.Status == tarnv1.Status_STATUS_MANAGE_ERROR, Reason: s.say("has a dataset here that is still being adopted: wait, or unmanage it")}
	}
	replacement := s.replacement(r)
	switch {
	case replacement == nil && s.ownerUnusable():
		return DrainStep{Reason: s.say("has no active replica that is available to copy from")}
	case replacement == nil:
		return DrainStep{Action: DrainCreate, ReplicaID: r.ID}
	case replacement.Down:
		return DrainStep{Reason: s.say(fmt.Sprintf("waits for %s, which has replica %s in the place of %s and is not heard of", replacement.Host, replacement.ID, r.ID))}
	case !replacement.upToDate():
		return DrainStep{NeedsOperator: replacement.Status == tarnv1.Status_STATUS_ERROR, Reason: s.say(fmt.Sprintf("waits for replica %s, which takes the place of %s, to be in_sync", replacement.ID, r.ID))}
	case r.Owner && replacement.Unreachable != "":
		return DrainStep{NeedsOperator: true, Reason: s.say(fmt.Sprintf("waits for replica %s, which takes over: %s", replacement.ID, replacement.Unreachable))}
	case r.Owner && replacement.Keyless:
		return DrainStep{NeedsOperator: true, Reason: s.say(fmt.Sprintf("waits for its key: copy the key file to the host of replica %s, which takes over", replacement.ID))}
	case r.Owner:
		return DrainStep{Action: DrainPromote, ReplicaID: replacement.ID}
	}
	return DrainStep{Action: DrainDelete, ReplicaID: r.ID}
}

// replacement returns the replica that takes the place of r, or nil. It ignores one that is itself
// on a draining host or is being removed.
func (s *DrainShare) replacement(r *DrainReplica) *DrainReplica {
	for i := range s.Replicas {
		c := &s.Replicas[i]
		follows := c.Replaces == r.ID
		if r.Targeted {
			follows = c.ID == r.Successor
		}
		if follows && !c.Draining && !leaving(c.Status) {
			return c
		}
	}
	return nil
}

func (s *DrainShare) ownerUnusable() bool {
	for i := range s.Replicas {
		if r := &s.Replicas[i]; r.Owner {
			return r.Status != tarnv1.Status_STATUS_AVAILABLE || r.Down
		}
	}
	return true
}

// upToDate reports whether the replica is available on a running host, and is active or in sync.
func (r *DrainReplica) upToDate() bool {
	return !r.Down && r.Status == tarnv1.Status_STATUS_AVAILABLE &&
		(r.Owner || r.State == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || r.State == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC)
}
