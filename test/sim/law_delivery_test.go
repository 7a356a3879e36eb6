package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// delivery has the states that a copy has to receive.
type delivery struct {
	// due has states of the owner, and passed is the copy's newest version at the last look.
	due    map[*holding]bool
	passed *version
	epoch  uint64
}

// checkDeliveries demands that no copy skips a user's snapshot, or a state that its policy keeps at a boundary or by its name.
func (o *oracle) checkDeliveries() {
	for s := range o.log.Shares() {
		owner := o.ownerOf(s)
		source := o.history.statesOf(owner)
		for _, r := range o.log.ReplicasOfShare(s.GetId()) {
			if r == owner || r.GetStatus() == tarnv1.Status_STATUS_DELETING || s.GetFencing().GetRecoveringFrom() != "" {
				delete(o.history.deliveries, r.GetId())
				continue
			}
			if o.history.deliveries[r.GetId()] == nil {
				if o.history.wereActive[r.GetId()] && len(o.history.statesOf(r)) == 0 { // its branch is being put aside
					continue
				}
				o.history.deliveries[r.GetId()] = &delivery{due: map[*holding]bool{}, passed: newest(o.history.statesOf(r))}
			}
			o.checkDelivery(o.history.deliveries[r.GetId()], s, r, source)
		}
	}
}

func (o *oracle) checkDelivery(d *delivery, s *tarnv1.Share, r *tarnv1.Replica, source []*holding) {
	has := func(snapshots []*holding, v *version) bool {
		return slices.ContainsFunc(snapshots, func(h *holding) bool { return h.version == v })
	}
	if epoch := s.GetFencing().GetEpoch(); d.epoch != epoch { // a new owner has other states, and the last ones came from the former
		d.epoch, d.passed = epoch, cmp.Or(newest(o.history.statesOf(r)), d.passed)
		clear(d.due)
	}
	for _, h := range slices.Backward(source) {
		if d.passed.includes(h.version) {
			break
		}
		if o.isWanted(h, r) {
			d.due[h] = true
		}
	}
	received := o.history.statesOf(r)
	if len(received) == 0 || newest(received) == d.passed { // a dataset is away for a moment while a branch is put aside
		return
	}
	if !newest(source).includes(newest(received)) { // it still follows a former owner
		return
	}
	if d.passed == nil { // a copy that another tool has made is sent nothing older than its newest snapshot
		for _, pulled := range received {
			maps.DeleteFunc(d.due, func(h *holding, _ bool) bool {
				return o.history.offered[pulled.guid] && pulled.version.includes(h.version)
			})
		}
	}
	d.passed = newest(received)
	maps.DeleteFunc(d.due, func(h *holding, _ bool) bool {
		if d.passed.includes(h.version) && !has(received, h.version) && o.isWanted(h, r) {
			o.w.broken(historyIsKept, "the copy of %s on %s has skipped %s", s.GetName(), o.placeOf(r), o.describe(h.version))
		}
		return d.passed.includes(h.version)
	})
}

// isWanted reports whether the owner has to send a state to a copy. The manual lets a copy skip the states of a rule with all,
// and those for which either pool has no room.
func (o *oracle) isWanted(h *holding, r *tarnv1.Replica) bool {
	if h.prunedOnOwner {
		return false
	}
	if snap, is := o.asUsersSnapshot(h); is && !(o.history.keptStates[h.guid] && r.GetOffsite() != nil) {
		return !o.orders.has(deleteSnapshot, snap)
	}
	if h.foreign && r.GetOffsite() != nil { // its step may be chosen before the tool's next snapshot shows that a rule keeps this one
		return false
	}
	p, from, to := o.policyOf(r), h.in.machine, o.hostOf(r)
	known := p.known[from] || len(o.rulesThatKeep(h)) > 0
	if len(o.history.policies[r.GetId()]) > 1 { // a step that was chosen under the former policy may still be under way
		known = p.known[from] && p.known[to] && h.creation.After(p.learned)
	}
	return known && !from.host.wasFull && !to.host.wasFull &&
		slices.ContainsFunc(p.rules, func(r rule) bool { return (r.distance > 0 || r.prefix != "") && r.keeps(h) })
}

// checkUsersSnapshots returns an error until each snapshot is on every replica, unless it was deleted, or a failover has stated
// its loss.
func (o *oracle) checkUsersSnapshots() error {
	for snap := range o.log.Snapshots() {
		guid, status := zfs.GUID(snap.GetGuid()), o.log.SnapshotStatus(snap)
		promised := o.promisedSnapshots[snap.GetId()] && !o.orders.has(deleteSnapshot, o.history.usersSnapshots[guid])
		if s := o.history.states[guid]; s != nil && s.prunedOnOwner { // perhaps before the log had its GUID
			promised = false
		}
		if owner := o.shareWith(snap.GetShareId()).GetFencing().GetOwnerReplicaId(); snap.GetFromHistory() && o.history.wereLocal[owner] {
			promised = false // it may have skipped that state
		}
		if snap.GetDeleting() || status == tarnv1.Status_STATUS_ERROR && !promised {
			continue
		}
		if status != tarnv1.Status_STATUS_AVAILABLE {
			return fmt.Errorf("the snapshot %s of %s is %s, and no loss of it was stated", snap.GetName(), o.nameOf(snap.GetShareId()), status)
		}
		for _, r := range o.log.ReplicasOfShare(snap.GetShareId()) {
			states := o.history.statesOf(r)
			isPast := o.history.states[guid] != nil && newest(states) != o.history.states[guid].version
			isDue := r.GetOffsite() == nil || isPast && !snap.GetFromHistory()
			if mayLack := snap.GetFromHistory() && o.history.wereLocal[r.GetId()]; isDue && !mayLack && !slices.ContainsFunc(states, func(h *holding) bool { return h.guid == guid }) {
				return fmt.Errorf("%s lacks the snapshot %s of %s", o.placeOf(r), snap.GetName(), o.nameOf(snap.GetShareId()))
			}
		}
	}
	return nil
}

// notePromisedSnapshots notes the snapshots that have been available, and that no failover or recovery has given up.
func (o *oracle) notePromisedSnapshots() {
	for snap := range o.log.Snapshots() {
		s, _ := o.log.Share(snap.GetShareId())
		isLost := func(l *tarnv1.LostSnapshot) bool { return l.GetSnapshotId() == snap.GetId() }
		switch {
		case o.ledgerOf(s.GetId()).recovery != nil,
			slices.ContainsFunc(s.GetLosses(), func(l *tarnv1.Loss) bool { return slices.ContainsFunc(l.GetReport().GetLostSnapshots(), isLost) }):
			delete(o.promisedSnapshots, snap.GetId())
			o.givenUpSnapshots[snap.GetId()] = o.ledgerOf(s.GetId()).recovery == nil
		case o.log.SnapshotStatus(snap) == tarnv1.Status_STATUS_AVAILABLE && !o.givenUpSnapshots[snap.GetId()]:
			o.promisedSnapshots[snap.GetId()] = true
		}
	}
}
