package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// idleNoticeTime is how long a host may take to notice that an idle copy was changed by hand.
const idleNoticeTime = 6 * time.Minute

// checkInSync demands that a copy at home lacks no old write while a leader that has had time to look calls it in_sync.
func (o *oracle) checkInSync() {
	if len(o.w.quorum()) == 0 || time.Since(o.service.nodesChanged) < 2*longestLag || o.absent != nil {
		return
	}
	for s := range o.log.Shares() {
		l := o.ledgerOf(s.GetId())
		if isMoving(s) || l.writer.epoch != s.GetFencing().GetEpoch() || time.Since(l.servedSince) < longestLag {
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
	rolledBack := slices.ContainsFunc(o.w.hosts, func(m *machine) bool { return time.Since(m.host.touched) < 2*longestLag }) ||
		o.idle[s.GetName()] && time.Since(o.hostOf(r).host.touched) < idleNoticeTime
	if len(missing) > 0 && time.Since(missing[0].at) > longestLag && !rolledBack {
		o.w.broken(statementsAreTrue, "%s on %s is in_sync without the write of %s", s.GetName(), o.placeOf(r), o.clock(missing[0].at))
	}
}

// isWarranted reports whether a problem waits for a person's decision, and the pools or the operators' calls give a reason for it.
func (o *oracle) isWarranted(p *tarnv1.Problem) bool {
	anyShare := func(fits func(*tarnv1.Share) bool) bool { return slices.ContainsFunc(o.shares(), fits) }
	switch p.GetKind() {
	case tarnv1.ProblemKind_PROBLEM_KIND_WRITES_LOST:
		return o.mayHaveLost(p.GetResource().GetId())
	case tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES:
		return slices.ContainsFunc(o.history.datasets, func(d *dataset) bool { return d.aside })
	case tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS:
		return slices.ContainsFunc(o.history.datasets, o.isOrphan)
	case tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY, tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED:
		return anyShare(o.isOnOneHost)
	case tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_UNREADY:
		return !o.w.cluster.hasThirdVote() || anyShare(o.isOnOneHost)
	case tarnv1.ProblemKind_PROBLEM_KIND_TOO_FEW_REPLICAS, tarnv1.ProblemKind_PROBLEM_KIND_SHARED_ZONE:
		return o.hadMaintenance || anyShare(func(s *tarnv1.Share) bool { return s.GetExtraSpecs()["tarn:replicas"] != "" })
	case tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOT_FAILED: // checkUsersSnapshots demands a reason
		return true
	case tarnv1.ProblemKind_PROBLEM_KIND_MAINTENANCE:
		return o.hadMaintenance
	case tarnv1.ProblemKind_PROBLEM_KIND_DECISIONS_DISCARDED:
		return o.voidedLog != nil
	case tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOTS_PRUNED:
		return slices.ContainsFunc(o.w.hosts, (*machine).wasTouched)
	case tarnv1.ProblemKind_PROBLEM_KIND_PURGE_FAILED: // only root on the off-site host can give up the pulled snapshots
		return o.history.has(func(h *holding) bool { return h.in.aside && h.in.machine.host.offsite && o.history.offered[h.guid] })
	case tarnv1.ProblemKind_PROBLEM_KIND_ORDER_HELD:
		return o.w.cluster.Offsite
	}
	return false
}

func (o *oracle) isOnOneHost(s *tarnv1.Share) bool {
	return !slices.ContainsFunc(o.copiesOf(s), func(m *machine) bool { return m != o.hostOf(o.ownerOf(s)) })
}

// checkListed returns an error until tarn lists each divergent copy and each orphan that has files.
func (w *world) checkListed() error {
	o := &w.oracle
	unlisted := slices.DeleteFunc(slices.Clone(o.history.datasets), func(d *dataset) bool {
		return !d.aside && !o.isOrphan(d) || newest(d.snapshots) == nil || !o.isMember(d.machine) || o.isGivenBack(d.replica)
	})
	if len(unlisted) == 0 {
		return nil
	}
	copies, _ := ask(w, w.api.Replicas.ListDivergentCopies, &tarnv1.ListDivergentCopiesRequest{AllProjects: true}) // a failure lists nothing
	orphans, _ := ask(w, w.api.Replicas.ListUnknownReplicas, &tarnv1.ListUnknownReplicasRequest{})
	for _, d := range unlisted {
		isCopy := func(c *tarnv1.DivergentCopy) bool { return zfs.GUID(c.GetGuid()) == d.guid }
		isOrphan := func(u *tarnv1.UnknownReplica) bool { return u.GetReplicaId() == d.replica }
		held := d.machine.host.offsite && (o.orders.has(deleteReplica, d.replica) || o.orders.has(purgeDivergent, d.guid))
		if !held && !slices.ContainsFunc(copies.GetDivergentCopies(), isCopy) && !slices.ContainsFunc(orphans.GetUnknownReplicas(), isOrphan) {
			return fmt.Errorf("%s has files in %s, which no list shows", d.machine.name, d.name)
		}
	}
	return nil
}

func (o *oracle) isOrphan(d *dataset) bool {
	_, known := o.log.Replica(d.replica)
	return d.replica != "" && !d.aside && !known
}

// mayHaveLost reports whether a group has lost writes, a snapshot or a dataset, or a former owner can no longer show that it
// has not.
func (o *oracle) mayHaveLost(groupID string) bool {
	group := o.shareWith(o.groupOf(groupID))
	leftBehind := func(d *dataset) bool {
		return o.isOrphan(d) || d.replica == "" && strings.HasPrefix(d.name, d.pool+"/"+group.GetName()+"/")
	}
	wasReverted := func(order revertOrder) bool { return order.group == group.GetId() }
	if group.GetTree() != nil && slices.ContainsFunc(o.history.datasets, leftBehind) || slices.ContainsFunc(o.revertOrders, wasReverted) {
		return true
	}
	return slices.ContainsFunc(o.membersOf(group), func(s *tarnv1.Share) bool {
		lostSnapshot := func(h *holding) bool {
			_, isUsers := o.history.usersSnapshots[h.guid]
			isUsers = isUsers || strings.HasPrefix(h.name, naming.UserPrefix) // its host may have failed before it reported the GUID
			return h.in.aside && h.in.share == s.GetId() && (h.foreign || isUsers)
		}
		return len(o.ledgerOf(s.GetId()).lost) > 0 || o.history.has(lostSnapshot) ||
			slices.ContainsFunc(s.GetLosses(), func(l *tarnv1.Loss) bool { return !o.canBeWithdrawn(s, l) })
	})
}

// canBeWithdrawn is false if a loss names a snapshot, or its former owner has been active again, or lacks the dataset
// that it has served, or another tool has destroyed the last snapshot that this dataset had in common with the share.
func (o *oracle) canBeWithdrawn(s *tarnv1.Share, l *tarnv1.Loss) bool {
	_, stays := o.log.Replica(l.GetReplicaId())
	servedAgain := func(e *tarnv1.LineageEntry) bool {
		return e.GetOwnerReplicaId() == l.GetReplicaId() && e.GetEpoch() > l.GetReport().GetEpochTo()
	}
	hadNoBase := func(d *tarnv1.DivergentCopy) bool { return d.GetBaseGuid() != l.GetReport().GetKeptGuid() }
	if former, _ := o.log.Replica(l.GetReplicaId()); slices.ContainsFunc(former.GetDivergentCopies(), hadNoBase) && slices.ContainsFunc(o.w.hosts, (*machine).wasTouched) {
		return false
	}
	return stays && o.history.wereActive[l.GetReplicaId()] && len(l.GetReport().GetLostSnapshots()) == 0 && !slices.ContainsFunc(s.GetFencing().GetLineage(), servedAgain)
}

// checkFullCopies demands that no copy was put aside for lack of a common snapshot while the share went on from its files.
// Retention must keep the base of each copy, unless a failover came between, or another tool has interfered.
func (o *oracle) checkFullCopies() {
	for r := range o.log.Replicas() {
		s, _ := o.log.Share(r.GetShareId())
		for _, listed := range r.GetDivergentCopies() {
			needless := listed.GetBaseGuid() == 0 && listed.GetReason() == tarnv1.DivergentReason_DIVERGENT_REASON_FORKED && s.GetFencing().GetEpoch() == 1
			if needless && !slices.ContainsFunc(o.w.hosts, (*machine).wasTouched) {
				o.w.broken(historyIsKept, "%s had no snapshot of %s in common with the owner, and was sent all again", o.placeOf(r), s.GetName())
			}
		}
	}
}
