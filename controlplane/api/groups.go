package api

import (
	"cmp"
	"fmt"
	"time"

	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A share group is shown as its share, with the state of its worst member.

// addWorstMember gives out, a copy of a group's share, the worst state, lag and protection of the copies beside it.
func (c *core) addWorstMember(v *raftfsm.View, group *tarnv1.Share, r, out *tarnv1.Replica, now time.Time) {
	state, worst := v.WorstCopy(group, r)
	owner, _ := v.Replica(group.GetFencing().GetOwnerReplicaId())
	if seen := c.Soft.Contact(owner).Replica; seen != nil {
		if survey := seen.Report.GetTree(); seen.Report.GetWritable() && survey == nil || len(survey.GetFound()) > 0 {
			state = max(state, tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC)
		}
	}
	if out.ReplicaState = max(out.GetReplicaState(), state); out.GetObserved() == nil {
		return
	}
	var slowest *tarnv1.Share
	for _, m := range v.MembersOf(group) {
		beside := v.Beside(m, r)
		if beside == nil {
			continue
		}
		own := c.Soft.Of(m, beside, now)
		if out.Observed.Transfer == nil {
			out.Observed.Transfer = own.GetTransfer()
		}
		if p := own.GetComparing(); p != nil && p.GetWaitsFor() == "" {
			out.Observed.Comparing = p
		}
		if len(out.GetObserved().GetDifferingProperties()) == 0 {
			out.Observed.DifferingProperties = own.GetDifferingProperties()
		}
		out.Observed.LackedBarrier = cmp.Or(out.GetObserved().GetLackedBarrier(), own.GetLackedBarrier())
		if own.GetLag().AsDuration() > out.GetObserved().GetLag().AsDuration() {
			out.Observed.Lag, slowest = own.GetLag(), m
		}
	}
	out.Observed.WorstMember = cmp.Or(worst, slowest).GetName()
}

// servingAll extends served to groups: one that is served counts as not served if a member is not, unless that was destroyed.
func servingAll(
	v *raftfsm.View, report func(*tarnv1.Replica) *tarnv1.ReplicaReport, served func(*tarnv1.Share) *tarnv1.Serving,
) func(*tarnv1.Share) *tarnv1.Serving {
	return func(share *tarnv1.Share) *tarnv1.Serving {
		if reconcile.Departs(v, share, report) {
			return &tarnv1.Serving{State: tarnv1.ServingState_SERVING_STATE_CHANGING, Reason: "it is about to leave its group"}
		}
		whole := served(share)
		if whole.GetState() != tarnv1.ServingState_SERVING_STATE_SERVED {
			return whole
		}
		for _, m := range v.MembersOf(share) {
			owner, _ := v.Replica(m.GetFencing().GetOwnerReplicaId())
			if own := served(m); own.GetState() != whole.GetState() && raftfsm.HasData(owner) && !reconcile.IsDestroyed(report(owner).GetError()) {
				own.Reason = fmt.Sprintf("member %s: %s", problem.QuotedName(m), own.GetReason())
				return own
			}
		}
		return whole
	}
}

// snapshotOfAll returns the status of a group's snapshot: that of the first member's that is not available.
func snapshotOfAll(v *raftfsm.View, whole *tarnv1.Snapshot, own tarnv1.Status) tarnv1.Status {
	for _, snap := range v.MemberSnapshots(whole) {
		if own == tarnv1.Status_STATUS_AVAILABLE && !snap.GetDeleting() {
			own = v.SnapshotStatus(snap)
		}
	}
	return own
}
