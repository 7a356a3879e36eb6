package problem

import (
	"cmp"
	"time"

	"tarn/controlplane/assignment"
	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Copy is a replica that follows the active one, as the leader sees it.
type Copy struct {
	View    *raftfsm.View
	Soft    *observe.State
	Now     time.Time
	Share   *tarnv1.Share
	Replica *tarnv1.Replica
	// Seen is the result of Soft.Of.
	Seen *tarnv1.ReplicaObservation
}

// Behind returns why the copy is beyond its RPO or out of sync, and its lag. The reason is UNSPECIFIED if it is neither.
// A copy that has never been complete lags since its creation. A group's copy is as its worst member's.
func (c Copy) Behind() (reason tarnv1.LagReason, lag time.Duration) {
	s, r := c.Share, c.Replica
	if isBeingRemoved(r) || r.GetId() == s.GetFencing().GetOwnerReplicaId() && !raftfsm.Mirrored(s) {
		return reason, 0
	}
	if own := c.Seen.GetLag().AsDuration(); r.GetReplicaState() > tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || own > 0 && own > assignment.ReplicaRPO(s, r) {
		if reason, lag = c.reason(), own; c.isNew() {
			lag = max(0, c.Now.Sub(r.GetCreatedAt().AsTime()))
		}
	}
	for _, m := range c.View.MembersOf(s) {
		if beside := c.View.Beside(m, r); beside != nil {
			why, by := Copy{c.View, c.Soft, c.Now, m, beside, c.Soft.Of(m, beside, c.Now)}.Behind()
			if lag = max(lag, by); why != 0 && (reason == 0 || why < reason) {
				reason = why
			}
		}
	}
	if reason == 0 && s.GetTree() != nil && c.lacksMember() {
		reason = tarnv1.LagReason_LAG_REASON_FIRST_TRANSFER
	}
	return reason, lag
}

// lacksMember reports whether a group has a dataset that its copy has not begun to receive.
func (c Copy) lacksMember() bool {
	source, _ := c.View.Replica(c.Share.GetFencing().GetOwnerReplicaId())
	state, _ := c.View.WorstCopy(c.Share, c.Replica)
	return state > tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || len(c.Soft.FreshReport(source, c.Now).GetTree().GetFound()) > 0
}

func (c Copy) isNew() bool { return c.Replica.GetLaunchedAt() == nil || Filling(c.Share, c.Replica) }

func (c Copy) reason() tarnv1.LagReason {
	source, _ := c.View.Replica(c.Share.GetFencing().GetOwnerReplicaId())
	report := c.Soft.FreshReport(c.Replica, c.Now)
	switch failure := c.failure(report); {
	case c.hostDown(c.Replica):
		return tarnv1.LagReason_LAG_REASON_HOST_DOWN
	case c.hostDown(source) && !raftfsm.Mirrored(c.Share):
		return tarnv1.LagReason_LAG_REASON_SOURCE_DOWN
	case failure != 0:
		return failure
	case report.GetComparison().GetUnproven():
		return tarnv1.LagReason_LAG_REASON_UNPROVEN
	case report.GetOutsideHours() && report.GetTransfer() == nil:
		return tarnv1.LagReason_LAG_REASON_OUTSIDE_HOURS
	case c.isNew():
		return tarnv1.LagReason_LAG_REASON_FIRST_TRANSFER
	case report.GetTransfer() != nil && atLimit(c.Seen.GetTransfer()):
		return tarnv1.LagReason_LAG_REASON_RATE_LIMIT
	case report.GetTransfer() != nil:
		return tarnv1.LagReason_LAG_REASON_SLOW_LINE
	case c.Soft.FreshReport(source, c.Now).GetError() != nil:
		return tarnv1.LagReason_LAG_REASON_SOURCE_FAILING
	}
	return tarnv1.LagReason_LAG_REASON_CATCHING_UP
}

func (c Copy) hostDown(r *tarnv1.Replica) bool {
	host, _ := c.View.Host(r.GetHostId())
	return host.GetState() == tarnv1.HostState_HOST_STATE_DOWN || c.Soft.Silent(r.GetHostId(), c.Now)
}

// failure returns the reason that the copy's own host reports, if any.
func (c Copy) failure(report *tarnv1.ReplicaReport) tarnv1.LagReason {
	host, _ := c.Soft.Host(c.Replica.GetHostId())
	_, lost := host.PoolLost(c.Replica.GetPool())
	switch code := cmp.Or(report.GetError(), c.Replica.GetError()).GetCode(); {
	case lost, code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE:
		return tarnv1.LagReason_LAG_REASON_POOL_UNAVAILABLE
	case report.GetMirror().GetFull(), code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE, code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_QUOTA_EXCEEDED:
		return tarnv1.LagReason_LAG_REASON_POOL_FULL
	case code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE && report.GetTransfer() == nil: // the error stays until the retry has ended
		return tarnv1.LagReason_LAG_REASON_SOURCE_UNREACHABLE
	case len(report.GetDifferingProperties()) > 0, code != 0 && code != tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE:
		return tarnv1.LagReason_LAG_REASON_FAILING
	}
	return tarnv1.LagReason_LAG_REASON_UNSPECIFIED
}

// atLimit reports whether a transfer has two thirds of its rate limit, or has one and is too young to tell.
func atLimit(t *tarnv1.TransferProgress) bool {
	limit := t.GetRateLimit()
	return limit > 0 && (3*t.GetBytesPerSecond() >= 2*float64(limit) || t.GetElapsed().AsDuration() < time.Second)
}
