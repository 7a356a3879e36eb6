package sim

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// revertOrder is an operator's request to take a group back to a time, or to a snapshot with that name.
type revertOrder struct {
	group, snapshot string
	at              time.Time
}

// revert is an entry of a share's lineage that an operator has ordered, with the version that it goes back to.
type revert struct {
	share string
	epoch uint64
	to    *version
}

// noteReverts demands that each new revert in the log goes to a state that an operator has chosen. That of one instant is
// committed together with its promotion, and has a law of its own.
func (o *oracle) noteReverts() {
	for s := range o.log.Shares() {
		lineage := s.GetFencing().GetLineage()
		for i, e := range lineage {
			noted := o.ledgerOf(s.GetId()).lastRevert >= e.GetEpoch()
			if !e.GetReverted() || i == 0 || e.GetAt().AsTime().Equal(lineage[i-1].GetAt().AsTime()) || noted {
				continue
			}
			o.checkHistory()
			base := o.history.states[zfs.GUID(e.GetBaseGuid())]
			if base == nil || !slices.ContainsFunc(o.revertOrders, func(order revertOrder) bool { return o.isChosen(order, s, base) }) {
				o.w.broken(pastComesBack, "%s is reverted to a state that no operator has chosen", s.GetName())
				return
			}
			o.reverts = append(o.reverts, revert{s.GetId(), e.GetEpoch(), base.version})
			o.ledgerOf(s.GetId()).lastRevert = e.GetEpoch()
		}
	}
}

// isChosen reports whether base is the snapshot of an order, or the owner's newest state at its time.
func (o *oracle) isChosen(order revertOrder, s *tarnv1.Share, base *state) bool {
	if order.group != o.groupOf(s.GetId()) {
		return false
	}
	if order.snapshot != "" {
		return o.history.usersSnapshots[base.guid] == usersSnapshot{order.group, order.snapshot}
	}
	return !base.creation.After(order.at) && !slices.ContainsFunc(o.history.statesOf(o.ownerOf(s)), func(h *holding) bool {
		snap, isUsers := o.asUsersSnapshot(h)
		if isUsers && o.orders.has(deleteSnapshot, snap) { // its host may keep it as a base, but it is no state any more
			return false
		}
		return h.creation.Add(time.Second).Before(order.at) && h.version != base.version && h.version.includes(base.version)
	})
}

// isReverted reports whether an operator has taken a share back to a state without a write.
func (o *oracle) isReverted(shareID string, v *version) bool {
	takesBack := func(r revert) bool { return r.share == shareID && v.epoch < r.epoch && !r.to.includes(v) }
	return slices.ContainsFunc(o.reverts, takesBack) || slices.ContainsFunc(o.doubtfulReverts, takesBack)
}

// checkRevert demands that the first writer of a revert's epoch has the files of the chosen state. It forgets a revert that
// was cancelled, after which the owner has gone on with all its files.
func (o *oracle) checkRevert(l *ledger, m mount, present *version) {
	o.reverts = slices.DeleteFunc(o.reverts, func(r revert) bool {
		return r.share == m.share && l.writer.epoch < r.epoch && r.epoch < m.epoch && l.writer.replica == m.replica && present.includes(l.head)
	})
	for _, r := range o.reverts {
		if r.share == m.share && r.epoch == m.epoch && l.writer.epoch < m.epoch && present != r.to {
			o.w.broken(pastComesBack, "after a revert to %s, %s serves %s with %s",
				o.describe(r.to), m.machine.name, o.nameOf(m.share), o.describe(present))
		}
	}
}

// recovery is the plan of one share's recovery.
type recovery struct {
	// moment is the time of the state that it brings, in whole seconds.
	moment time.Time
	// from is the replica whose place it takes. For a new share, source is the version that the original had at the call.
	from   string
	source *version
}

// checkRecovery demands that a share which has come back has the files of the time in the plan. It reports whether m is one.
func (o *oracle) checkRecovery(l *ledger, m mount, present *version, missing []*version) bool {
	plan := l.recovery
	if _, stays := o.log.Replica(l.writer.replica); plan == nil || stays && l.writer.replica == plan.from {
		return false
	}
	l.recovery = nil
	for _, loss := range l.lost {
		loss.settled = true // the plan has said from when the share goes on
	}
	if plan.source != nil {
		missing = plan.source.beyond(present)
	}
	early := len(missing) > 0 && missing[0].parent == present && missing[0].at.Before(plan.moment)
	if early || present != nil && present.at.After(plan.moment.Add(time.Second)) {
		o.w.broken(pastComesBack, "%s was to come back as of %s, and has %s", o.nameOf(m.share), o.clock(plan.moment), o.describe(present))
	}
	return true
}

// checkChosenForRecovery demands that the plan for a time names the copy's newest state at that time.
func (o *oracle) checkChosenForRecovery(states []*holding, moment, at time.Time) {
	isBetter := func(h *holding) bool {
		stays := o.history.holdings[holdingKey{h.in.place, h.guid}] != nil
		return stays && h.version != nil && h.version.at.After(moment.Add(time.Second)) && h.creation.Before(at)
	}
	if moment.After(at) || slices.ContainsFunc(states, isBetter) {
		o.w.broken(pastComesBack, "the recovery of %s chooses the state of %s", o.clock(at), o.clock(moment))
	}
}
