package sim

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// checkInSync demands that a copy at home lacks no old write, and no user's snapshot, while a leader that has had time to
// look calls it in_sync.
func (o *oracle) checkInSync() {
	if len(o.w.quorum()) == 0 || time.Since(o.service.nodesChanged) < longestLag || o.absent != nil {
		return
	}
	for s := range o.log.Shares() {
		l := o.ledgerOf(s.GetId())
		if isMoving(s) || l.writer.epoch != s.GetFencing().GetEpoch() {
			continue
		}
		for _, r := range o.log.ReplicasOfShare(s.GetId()) {
			inSync := r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE
			if states := o.history.statesOf(r); inSync && r.GetOffsite() == nil && len(states) > 0 {
				o.checkLag(s, r, l.head.beyond(newest(states)))
			}
		}
	}
}

func (o *oracle) checkLag(s *tarnv1.Share, r *tarnv1.Replica, missing []*version) {
	if len(missing) > 0 && time.Since(missing[0].at) > longestLag && time.Since(o.hostOf(r).host.touched) > 2*longestLag {
		o.w.broken(statementsAreTrue, "%s on %s is in_sync without the write of %s", s.GetName(), o.placeOf(r), o.clock(missing[0].at))
	}
}

// isWarranted reports whether the pools and the operators' calls give a reason for a problem that waits for a person.
func (o *oracle) isWarranted(p *tarnv1.Problem) bool {
	switch p.GetKind() {
	case tarnv1.ProblemKind_PROBLEM_KIND_WRITES_LOST:
		return o.mayHaveLost(p.GetResource().GetId())
	case tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES:
		return slices.ContainsFunc(o.history.datasets, func(d *dataset) bool { return d.aside })
	case tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS:
		return slices.ContainsFunc(o.history.datasets, o.isOrphan)
	case tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY:
		return slices.ContainsFunc(o.shares(), func(s *tarnv1.Share) bool {
			return !slices.ContainsFunc(o.copiesOf(s), func(m *machine) bool { return m != o.hostOf(o.ownerOf(s)) })
		})
	case tarnv1.ProblemKind_PROBLEM_KIND_MAINTENANCE:
		return o.hadMaintenance
	case tarnv1.ProblemKind_PROBLEM_KIND_DECISIONS_DISCARDED:
		return o.voidedLog != nil
	case tarnv1.ProblemKind_PROBLEM_KIND_ORDER_HELD:
		return o.w.cluster.Offsite
	}
	return true
}

func (o *oracle) isOrphan(d *dataset) bool {
	_, known := o.log.Replica(d.replica)
	return d.replica != "" && !d.aside && !known
}

// mayHaveLost reports whether a group has lost writes or a snapshot, or a former owner can no longer show that it has not.
func (o *oracle) mayHaveLost(groupID string) bool {
	group, _ := o.log.Share(o.groupOf(groupID))
	return slices.ContainsFunc(o.membersOf(group), func(s *tarnv1.Share) bool {
		l := o.ledgerOf(s.GetId())
		// "Those that another tool took before the failover are kept aside", says the manual.
		toolsAside := o.history.has(func(h *holding) bool { return h.in.aside && h.in.share == s.GetId() && h.foreign })
		return len(l.lost) > 0 || toolsAside || o.hasOrderedRevert(group) || slices.ContainsFunc(s.GetLosses(), func(loss *tarnv1.Loss) bool {
			_, stays := o.log.Replica(loss.GetReplicaId())
			return !stays || len(loss.GetReport().GetLostSnapshots()) > 0
		})
	})
}

func (o *oracle) hasOrderedRevert(group *tarnv1.Share) bool {
	return slices.ContainsFunc(o.revertOrders, func(order revertOrder) bool { return order.group == group.GetId() })
}

// checkFullCopies demands that no copy was put aside for lack of a common snapshot while the share went on from its files.
// Retention must keep the base of each copy, unless a failover came between, or another tool has interfered.
func (o *oracle) checkFullCopies() {
	for r := range o.log.Replicas() {
		s, _ := o.log.Share(r.GetShareId())
		for _, listed := range r.GetDivergentCopies() {
			needless := listed.GetBaseGuid() == 0 && listed.GetReason() == tarnv1.DivergentReason_DIVERGENT_REASON_FORKED && s.GetFencing().GetEpoch() == 1
			if needless && !slices.ContainsFunc(o.w.hosts, func(m *machine) bool { return !m.host.touched.IsZero() }) {
				o.w.broken(historyIsKept, "%s had no snapshot of %s in common with the owner, and was sent all again", o.placeOf(r), s.GetName())
			}
		}
	}
}
