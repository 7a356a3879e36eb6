// Package cause has short names for the typed reasons of refusals, and says for which of them waiting helps.
package cause

import tarnv1 "tarn/proto/tarn/v1"

// The values of tarnv1.RefusalReason, which explains them.
const (
	Invalid          = tarnv1.RefusalReason_REFUSAL_REASON_INVALID
	NotFound         = tarnv1.RefusalReason_REFUSAL_REASON_NOT_FOUND
	Exists           = tarnv1.RefusalReason_REFUSAL_REASON_EXISTS
	Changed          = tarnv1.RefusalReason_REFUSAL_REASON_CHANGED
	Quota            = tarnv1.RefusalReason_REFUSAL_REASON_QUOTA
	Limit            = tarnv1.RefusalReason_REFUSAL_REASON_LIMIT
	TooManyRequests  = tarnv1.RefusalReason_REFUSAL_REASON_TOO_MANY_REQUESTS
	Unauthenticated  = tarnv1.RefusalReason_REFUSAL_REASON_UNAUTHENTICATED
	Forbidden        = tarnv1.RefusalReason_REFUSAL_REASON_FORBIDDEN
	Unavailable      = tarnv1.RefusalReason_REFUSAL_REASON_UNAVAILABLE
	NotLeader        = tarnv1.RefusalReason_REFUSAL_REASON_NOT_LEADER
	Internal         = tarnv1.RefusalReason_REFUSAL_REASON_INTERNAL
	Busy             = tarnv1.RefusalReason_REFUSAL_REASON_BUSY
	PromotionRunning = tarnv1.RefusalReason_REFUSAL_REASON_PROMOTION_RUNNING
	NotInSync        = tarnv1.RefusalReason_REFUSAL_REASON_NOT_IN_SYNC
	NotReported      = tarnv1.RefusalReason_REFUSAL_REASON_NOT_REPORTED
	HostDown         = tarnv1.RefusalReason_REFUSAL_REASON_HOST_DOWN
	Deleted          = tarnv1.RefusalReason_REFUSAL_REASON_DELETED
	Failed           = tarnv1.RefusalReason_REFUSAL_REASON_FAILED
	HasSnapshots     = tarnv1.RefusalReason_REFUSAL_REASON_HAS_SNAPSHOTS
	HasReplicas      = tarnv1.RefusalReason_REFUSAL_REASON_HAS_REPLICAS
	InUse            = tarnv1.RefusalReason_REFUSAL_REASON_IN_USE
	Locked           = tarnv1.RefusalReason_REFUSAL_REASON_LOCKED
	ActiveReplica    = tarnv1.RefusalReason_REFUSAL_REASON_ACTIVE_REPLICA
	NeedsUpgrade     = tarnv1.RefusalReason_REFUSAL_REASON_NEEDS_UPGRADE
	NeedsConsent     = tarnv1.RefusalReason_REFUSAL_REASON_NEEDS_CONSENT
	NeedsDecision    = tarnv1.RefusalReason_REFUSAL_REASON_NEEDS_DECISION
	NeedsKey         = tarnv1.RefusalReason_REFUSAL_REASON_NEEDS_KEY
	NoPlace          = tarnv1.RefusalReason_REFUSAL_REASON_NO_PLACE
	NoSuchState      = tarnv1.RefusalReason_REFUSAL_REASON_NO_SUCH_STATE
	WouldLoseData    = tarnv1.RefusalReason_REFUSAL_REASON_WOULD_LOSE_DATA
	Ended            = tarnv1.RefusalReason_REFUSAL_REASON_ENDED
	Unsupported      = tarnv1.RefusalReason_REFUSAL_REASON_UNSUPPORTED
	Misconfigured    = tarnv1.RefusalReason_REFUSAL_REASON_MISCONFIGURED
	Conflict         = tarnv1.RefusalReason_REFUSAL_REASON_CONFLICT
	LogNotApplied    = tarnv1.RefusalReason_REFUSAL_REASON_LOG_NOT_APPLIED
)

// Detail returns the error detail for a reason.
func Detail(reason tarnv1.RefusalReason) *tarnv1.Refusal {
	switch reason {
	case TooManyRequests, Unavailable, Busy, PromotionRunning, NotInSync, NotReported, LogNotApplied:
		return &tarnv1.Refusal{Reason: reason, WaitingHelps: true}
	}
	return &tarnv1.Refusal{Reason: reason}
}

// OfStatus returns the reason for refusing a record because of its status.
func OfStatus(status tarnv1.Status) tarnv1.RefusalReason {
	switch status {
	case tarnv1.Status_STATUS_REPLICATION_CHANGE:
		return PromotionRunning
	case tarnv1.Status_STATUS_DELETING, tarnv1.Status_STATUS_UNMANAGE_STARTING, tarnv1.Status_STATUS_MANAGE_ERROR_UNMANAGE_STARTING:
		return Deleted
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING, tarnv1.Status_STATUS_EXTENDING_ERROR,
		tarnv1.Status_STATUS_SHRINKING_ERROR, tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR,
		tarnv1.Status_STATUS_REVERTING_ERROR, tarnv1.Status_STATUS_MANAGE_ERROR, tarnv1.Status_STATUS_UNMANAGE_ERROR:
		return Failed
	}
	return Busy
}

// Error is a refusal with its reason.
type Error struct {
	Reason tarnv1.RefusalReason
	Err    error
}

// Error implements error.
func (e *Error) Error() string { return e.Err.Error() }
