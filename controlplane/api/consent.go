package api

import (
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkConsent refuses a forced promotion, before anything is stopped, if it would lose more than the
// request's consent allows. While the owner's host still reports, nothing would be lost.
func (s *replicas) checkConsent(v *raftfsm.View, share *tarnv1.Share, target *tarnv1.Replica, req *tarnv1.PromoteReplicaRequest) error {
	owner, ok := v.Replica(share.GetFencing().GetOwnerReplicaId())
	if !req.GetForce() || !ok || owner.GetId() == target.GetId() {
		return nil
	}
	consent := req.GetConsent()
	if consent.GetMaxLoss() == nil && consent.GetHeadGuid() == 0 && !hasSnapshots(v, share) {
		return nil // The consent sets no limit, and no snapshot can be lost.
	}
	if text := reconcile.Objection(s.Policy, v, s.Soft.Snapshot(time.Now(), s.Leases), target, req); text != "" {
		return gate.Refused(cause.NeedsConsent, "consent", "the promotion %s", text)
	}
	return nil
}

func hasSnapshots(v *raftfsm.View, share *tarnv1.Share) bool {
	for range v.SnapshotsOfShare(share.GetId()) {
		return true
	}
	return false
}

// pendingOpID returns the op_id of the promotion that this forced request joins as the second consent,
// or "". It joins if another person has requested the promotion of the same replica and is waiting for
// a second one. The request's own op_id does not matter then.
func pendingOpID(v *raftfsm.View, who gate.Caller, req *tarnv1.PromoteReplicaRequest) string {
	target, _ := v.Replica(req.GetId())
	share, _ := v.Share(target.GetShareId())
	p := share.GetFencing().GetPreparing()
	waits := p.GetSecond() != nil && p.GetSecond().GetGivenBy() == "" && !p.GetCancelled()
	if !req.GetForce() || !waits || p.GetTargetReplicaId() != req.GetId() || p.GetSecond().GetAskedBy() == who.Actor() {
		return ""
	}
	return p.GetOpId()
}

// needsPreparation reports whether the promotion begins with a phase in which the target catches up. A
// share that is unsettled after a restore skips it, because no replica may write until the promotion
// is over.
func needsPreparation(share *tarnv1.Share, req *tarnv1.PromoteReplicaRequest) bool {
	if req.GetForce() {
		return !raftfsm.Unsettled(share)
	}
	return !req.GetAtOnce()
}
