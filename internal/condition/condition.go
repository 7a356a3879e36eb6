// Package condition rates shares and replicas. The control plane sorts and counts shares by these
// ratings, and the pages show them with their words.
package condition

import (
	"cmp"

	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	good     = tarnv1.Condition_CONDITION_GOOD
	neutral  = tarnv1.Condition_CONDITION_NEUTRAL
	busy     = tarnv1.Condition_CONDITION_BUSY
	unknown  = tarnv1.Condition_CONDITION_UNKNOWN
	warning  = tarnv1.Condition_CONDITION_WARNING
	critical = tarnv1.Condition_CONDITION_CRITICAL
)

// Rating is a condition with a word for it.
type Rating struct {
	Condition tarnv1.Condition
	Word      string
}

// Share is a share's record with the fields that the control plane derives.
type Share struct {
	Record  *tarnv1.Share
	Status  tarnv1.Status
	Serving tarnv1.ServingState
}

// Replica is a replica's record with the fields that the control plane derives.
type Replica struct {
	Record   *tarnv1.Replica
	Status   tarnv1.Status
	State    tarnv1.ReplicaState
	Observed *tarnv1.ReplicaObservation
}

// ShareOf takes the derived fields from a share that the API has returned.
func ShareOf(s *tarnv1.Share) Share { return Share{s, s.GetStatus(), s.GetServing().GetState()} }

// ReplicaOf takes the derived fields from a replica that the API has returned.
func ReplicaOf(r *tarnv1.Replica) Replica {
	return Replica{r, r.GetStatus(), r.GetReplicaState(), r.GetObserved()}
}

// OfStatus rates the status of a share, replica or snapshot.
func OfStatus(s tarnv1.Status) Rating {
	switch s {
	case tarnv1.Status_STATUS_AVAILABLE:
		return Rating{good, display.Enum(s)}
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING, tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR,
		tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR, tarnv1.Status_STATUS_REVERTING_ERROR, tarnv1.Status_STATUS_MANAGE_ERROR, tarnv1.Status_STATUS_UNMANAGE_ERROR:
		return Rating{critical, display.Enum(s)}
	}
	return Rating{busy, display.Enum(s)}
}

// Served rates whether clients can reach the share.
func (s Share) Served() Rating {
	switch {
	case s.Serving == tarnv1.ServingState_SERVING_STATE_UNSPECIFIED:
		return Rating{unknown, "unknown"}
	case s.Record.GetIsSoftDeleted():
		return Rating{neutral, "deleted"}
	case s.Serving == tarnv1.ServingState_SERVING_STATE_NOT_SERVED:
		return Rating{critical, "not served"}
	case s.Status != tarnv1.Status_STATUS_AVAILABLE:
		return OfStatus(s.Status)
	case s.Serving == tarnv1.ServingState_SERVING_STATE_CHANGING:
		return Rating{busy, "changing"}
	}
	return Rating{good, "served"}
}

// WithoutCopy rates a share that has no copy.
func (s Share) WithoutCopy() Rating {
	if s.Record.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED || s.Record.GetExtraSpecs()[extraspec.ReplicasKey] == "1" {
		return Rating{neutral, "not replicated"}
	}
	return Rating{warning, "no copy"}
}

// Worst returns the worse of Served and the condition of the worst copy. It ignores the owner among replicas.
func (s Share) Worst(replicas []Replica) tarnv1.Condition {
	var copied tarnv1.Condition
	for _, r := range replicas {
		if s.IsCopy(r) {
			copied = max(copied, s.Rate(r).Condition)
		}
	}
	return max(s.Served().Condition, cmp.Or(copied, s.WithoutCopy().Condition))
}

func (s Share) ownedBy(r Replica) bool {
	return r.Record.GetId() == s.Record.GetFencing().GetOwnerReplicaId()
}

// IsCopy reports whether r is neither the owner nor being deleted.
func (s Share) IsCopy(r Replica) bool {
	return !s.ownedBy(r) && r.Status != tarnv1.Status_STATUS_DELETING
}

// HasLag reports whether r follows another replica. All replicas of a writable share do.
func (s Share) HasLag(r Replica) bool { return !s.ownedBy(r) || s.Record.GetMirror() != nil }

// Late returns the lag of r in percent of its RPO, or 0 if it has none.
func (s Share) Late(r Replica) int {
	if !s.HasLag(r) {
		return 0
	}
	rpo := cmp.Or(r.Record.GetOffsite().GetRpo(), s.Record.GetRpo()).AsDuration()
	return int(100 * r.Observed.GetLag().AsDuration().Seconds() / max(rpo.Seconds(), 0.001))
}

// Rate rates one of the share's replicas.
func (s Share) Rate(r Replica) Rating {
	word, o := r.Word(), r.Observed
	switch {
	case r.State == tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		return Rating{critical, word}
	case r.Status != tarnv1.Status_STATUS_AVAILABLE:
		return OfStatus(r.Status)
	case s.ownedBy(r) && !o.GetWritable() && s.Served().Condition != good:
		return Rating{s.Served().Condition, word + ", " + s.Served().Word}
	case o.GetHostSilent():
		return Rating{warning, "host silent"}
	case s.Late(r) > 100:
		return Rating{warning, "beyond RPO"}
	case o.GetError() != nil:
		return Rating{warning, "failing"}
	case o.GetWaitingFor() != "":
		return Rating{warning, word}
	case r.State == tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC:
		return Rating{busy, word}
	case o.GetReportedAt() == nil || s.HasLag(r) && o.GetLag() == nil || o.GetLagIsMinimum():
		return Rating{unknown, "unknown"}
	}
	return Rating{good, word}
}

// Word describes the replica by its stored state alone.
func (r Replica) Word() string {
	if r.State != tarnv1.ReplicaState_REPLICA_STATE_ERROR && r.Status != tarnv1.Status_STATUS_AVAILABLE {
		return display.Enum(r.Status)
	}
	return cmp.Or(display.Enum(r.State), "active")
}
