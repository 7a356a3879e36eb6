package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// history checks each state that disappears from a pool.
type history struct {
	inventory
	states         map[zfs.GUID]*state
	policies       map[string][]*policy // by replica, oldest first
	usersSnapshots map[zfs.GUID]usersSnapshot
	// keptStates has those of them that were ordinary states at first. An off-site or local copy may have skipped them.
	keptStates map[zfs.GUID]bool
	// offered has the snapshots that the off-site host had pulled, which tarn may never destroy.
	offered map[zfs.GUID]bool
	// inherited has the states of the replicas that tarn has removed. Others have to keep them in their place.
	inherited []*holding
	// discarded has the versions that people have destroyed.
	discarded []*version
	// localCopies, wereLocal, wereActive and deliveries are by replica.
	localCopies map[string]bool
	wereLocal   map[string]bool
	wereActive  map[string]bool
	deliveries  map[string]*delivery
	// lastDeleting has, by replica, when the log last said that it is being deleted or drained.
	lastDeleting map[string]time.Time
}

// removalTime is how long a host may go on with a removal that the leader has withdrawn. Other replicas still have to keep its states.
const removalTime = 5 * time.Minute

func (o *oracle) noteDeletions() {
	for r := range o.log.Replicas() {
		host, _ := o.log.Host(r.GetHostId()) // a drain may decide and withdraw a removal between two looks
		drained := host.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING && r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
		if r.GetStatus() == tarnv1.Status_STATUS_DELETING || drained {
			o.history.lastDeleting[r.GetId()] = time.Now()
		}
	}
}

type usersSnapshot struct{ group, name string }

func newHistory() history {
	return history{
		states: map[zfs.GUID]*state{}, policies: map[string][]*policy{}, usersSnapshots: map[zfs.GUID]usersSnapshot{},
		deliveries: map[string]*delivery{}, localCopies: map[string]bool{}, keptStates: map[zfs.GUID]bool{},
		wereLocal: map[string]bool{}, wereActive: map[string]bool{}, lastDeleting: map[string]time.Time{}, offered: map[zfs.GUID]bool{},
	}
}

// order is an operator's call that lets tarn destroy something. It counts even if it seems to have failed.
type order struct {
	kind orderKind
	of   string
}

type orderKind int

const (
	deleteShare     orderKind = iota // of a share or member
	deleteReplica                    // of a replica
	unmanageReplica                  // of a replica
	purgeOrphan                      // of a replica
	purgeDivergent                   // of the GUID of a dataset
	deleteSnapshot                   // of a usersSnapshot
	endGrace                         // of a group
)

// orders has the time at which each was first given.
type orders struct{ given map[order]time.Time }

func (all orders) give(kind orderKind, of any) {
	if o := (order{kind, fmt.Sprint(of)}); all.given[o].IsZero() {
		all.given[o] = time.Now()
	}
}

func (all orders) has(kind orderKind, of any) bool {
	return !all.given[order{kind, fmt.Sprint(of)}].IsZero()
}

// orderDeletion notes that a person deletes or purges a replica, also under the GUID of its dataset, by which a recovery may know it.
func (o *oracle) orderDeletion(kind orderKind, replicaID string) {
	o.orders.give(kind, replicaID)
	for _, d := range o.history.datasets {
		if d.replica == replicaID {
			o.orders.give(kind, d.guid)
		}
	}
}

// isDue reports whether a host may carry out an order for a dataset.
func (o *oracle) isDue(d *dataset, kind orderKind, of any) bool {
	at, given := o.orders.given[order{kind, fmt.Sprint(of)}]
	return given && time.Since(at) >= o.holdOf(d)
}

// holdOf returns the time for which the host of a dataset delays all destruction.
func (o *oracle) holdOf(d *dataset) time.Duration {
	if d.machine.host.offsite {
		return o.w.cluster.holdTime()
	}
	return 0
}

// isPurged reports whether an operator has ordered the end of a dataset, whatever it has.
func (o *oracle) isPurged(d *dataset) bool {
	if d.aside {
		return o.isDue(d, purgeDivergent, d.guid)
	}
	goesWithShare := o.isDue(d, deleteShare, d.share) && !o.orders.has(unmanageReplica, strings.TrimPrefix(d.replica, "released."))
	return o.isDue(d, purgeOrphan, d.replica) || goesWithShare
}

func (o *oracle) noteUsersSnapshots() {
	for snap := range o.log.Snapshots() {
		root, _ := o.log.Snapshot(snap.GetGroupSnapshotId())
		if root == nil {
			root = snap
		}
		if guid := zfs.GUID(snap.GetGuid()); guid != 0 && !snap.GetDeleting() {
			o.history.usersSnapshots[guid] = usersSnapshot{o.groupOf(snap.GetShareId()), root.GetName()}
			o.history.keptStates[guid] = snap.GetFromHistory()
		}
	}
}

// asUsersSnapshot returns the user's snapshot that a state is. A share of the past has states of its source, and a state that
// a user keeps in one of the two shares stays an ordinary state in the other.
func (o *oracle) asUsersSnapshot(h *holding) (usersSnapshot, bool) {
	snap, is := o.history.usersSnapshots[h.guid]
	keptElsewhere := o.history.keptStates[h.guid] && o.shareWith(h.in.share) != nil && o.groupOf(h.in.share) != snap.group
	return snap, is && !keptElsewhere
}

// isUsers reports whether a state is a user's snapshot that its host may not delete.
func (o *oracle) isUsers(h *holding) bool {
	snap, is := o.asUsersSnapshot(h)
	return is && !o.isDue(h.in, deleteSnapshot, snap)
}

// isDeletedSnapshot reports whether a state is a user's snapshot that its host may delete.
func (o *oracle) isDeletedSnapshot(h *holding) bool {
	snap, is := o.asUsersSnapshot(h)
	return is && o.isDue(h.in, deleteSnapshot, snap)
}

// updateInventory returns the states that the pools have lost since its last call.
func (o *oracle) updateInventory() (gone []*holding) {
	before := o.history.holdings
	o.history.inventory = o.takeInventory()
	for key, h := range before {
		if now := o.history.holdings[key]; h.version != nil && (now == nil || !now.version.includes(h.version)) {
			gone = append(gone, h)
		}
	}
	return gone
}

// checkHistory demands a reason for each state that a pool has lost.
func (o *oracle) checkHistory() {
	o.readLog()
	o.notePolicies()
	o.noteDeletions()
	gone, ordered := o.updateInventory(), false
	for _, h := range gone {
		if o.history.offered[h.guid] && h.in.machine.host.offsite {
			o.w.broken(holdTimeIsKept, "%s has destroyed %s, which it had pulled", h.in.place, o.describe(h.version))
		}
		if o.isPurged(h.in) {
			o.history.discarded = append(o.history.discarded, h.version)
		}
		for _, original := range o.history.inherited {
			original.heirWasFull = original.heirWasFull || h.in.machine.host.wasFull && h.version.includes(original.version)
		}
	}
	for _, h := range gone {
		if o.isPurged(h.in) || o.isDue(h.in, deleteReplica, h.in.replica) {
			ordered = true
			o.releaseHeirs(h)
		}
		if !o.isPurged(h.in) {
			o.checkLastCopy(h)
			o.checkReason(h)
		}
	}
	if len(gone) > 0 {
		o.checkInherited(ordered)
	}
}

// releaseHeirs stops guarding the inherited states that have the files of a state which a person has deleted. Another replica
// may have those files only among its newest snapshots. Users' snapshots stay guarded, since each replica has them.
func (o *oracle) releaseHeirs(deleted *holding) {
	o.history.inherited = slices.DeleteFunc(o.history.inherited, func(h *holding) bool { return h.version == deleted.version && !o.isUsers(h) })
}

// byHand runs a command of a person or of another tool, which may destroy what it likes.
func (o *oracle) byHand(command func() error) error {
	o.checkHistory()
	err := command()
	gone := o.updateInventory()
	for _, h := range gone {
		o.history.discarded = append(o.history.discarded, h.version)
		for _, d := range o.history.deliveries {
			delete(d.due, h)
		}
		o.history.inherited = slices.DeleteFunc(o.history.inherited, func(original *holding) bool { return original.guid == h.guid })
		h.prunedOnOwner = h.prunedOnOwner || h.in.active
		if h.in.place == h.madeOn {
			h.madeIn = ""
		}
		if snap, is := o.asUsersSnapshot(h); is && h.in.active {
			o.orders.give(deleteSnapshot, snap)
		}
	}
	o.checkInherited(len(gone) > 0)
	return err
}

// checkLastCopy demands that a confirmed write stays on some pool, or a later version of its files. A person who deletes a
// copy gives up only the writes that were discarded elsewhere before.
func (o *oracle) checkLastCopy(h *holding) {
	givenUp := o.isDue(h.in, deleteReplica, h.in.replica) &&
		slices.ContainsFunc(o.history.discarded, func(v *version) bool { return v.includes(h.version) })
	if !givenUp && !o.history.has(func(other *holding) bool { return other.version.includes(h.version) }) {
		o.w.broken(writesAreKept, "%s has destroyed the last copy of %s, in %s", h.in.place, o.describe(h.version), h.in.name)
	}
}

// checkReason goes through the reasons of docs/use/retention.md for which tarn deletes a snapshot.
func (o *oracle) checkReason(h *holding) {
	d := h.in
	if h.guid == 0 || o.history.has(func(other *holding) bool {
		return other.guid != 0 && other.version == h.version && other.in.place == d.place
	}) {
		return
	}
	_, stays := o.log.Replica(d.replica)
	switch deleted := o.isDue(d, deleteReplica, d.replica); {
	case deleted && !d.aside:
	case d.machine.host.offsite && !d.aside && o.isDeletedSnapshot(h): // the hold time of that order began before its arrival
	case d.machine.host.offsite && (h.replaced.IsZero() || time.Since(h.replaced) < o.holdOf(d)-tick):
		o.w.broken(holdTimeIsKept, "%s has destroyed %s within its hold time", d.place, o.describe(h.version))
	case d.aside:
		o.w.broken(historyIsKept, "%s has destroyed %s in the divergent copy %s", d.place, o.describe(h.version), d.name)
	case o.whyKept(h) == "":
	case d.machine.host.offsite && o.isOfDiscardedLog(h):
	case o.mayShed(d) && !o.isUsers(h) && o.history.has(func(other *holding) bool { return other.version == h.version }):
	case !d.distant && (!stays || time.Since(o.history.lastDeleting[d.replica]) < removalTime):
		o.history.inherited = append(o.history.inherited, h)
	default:
		o.w.broken(historyIsKept, "%s has destroyed %s, %s", d.place, o.describe(h.version), o.whyKept(h))
	}
}

// isOfDiscardedLog reports whether a state is a user's snapshot that only a discarded log has listed.
func (o *oracle) isOfDiscardedLog(h *holding) bool {
	listed := func(s *tarnv1.Snapshot) bool { return zfs.GUID(s.GetGuid()) == h.guid }
	return o.isUsers(h) && o.voidedLog != nil && !slices.ContainsFunc(slices.Collect(o.log.Snapshots()), listed)
}

// mayShed reports whether a dataset is that of an owner whose pool has been full. It may have become that since the last look.
func (o *oracle) mayShed(d *dataset) bool {
	return d.machine.host.wasFull && (d.active || o.shareWith(d.share).GetFencing().GetOwnerReplicaId() == d.replica)
}

// whyKept returns why a state has to stay, or "".
func (o *oracle) whyKept(h *holding) string {
	_, wasUsers := o.asUsersSnapshot(h)
	switch rules := o.rulesThatKeep(h); {
	case o.isUsers(h):
		return "a user's snapshot"
	case wasUsers: // its user has deleted it
	case h.madeOn == h.in.place && h.madeIn == h.in.replica:
		return "another tool's snapshot of the active replica"
	case len(rules) > 0:
		return fmt.Sprint("which the rule ", rules[0], " keeps")
	}
	return ""
}

// checkInherited demands that a replica at home has each state of a replica that tarn has removed, unless a person has just
// destroyed some. For a periodic state, a later one before the next boundary will do, since that is the one that a policy keeps.
func (o *oracle) checkInherited(byPerson bool) {
	o.history.inherited = slices.DeleteFunc(o.history.inherited, func(h *holding) bool {
		why, rules := o.whyKept(h), o.rulesThatKeep(h)
		replaces := func(other *holding) bool {
			return !slices.ContainsFunc(rules, func(r rule) bool {
				return r.distance == 0 || !other.version.includes(h.version) || other.creation.After(r.slotOf(h.creation))
			})
		}
		standsIn := func(other *holding) bool {
			periodic := !h.foreign && !o.isUsers(h) && other.guid != 0 && other.in.share == h.in.share
			if other.in.distant { // a full owner sheds the states that such a copy has
				return other.version == h.version && !o.isUsers(h) && o.hasFullOwner(h.in.share)
			}
			return other.version == h.version || periodic && replaces(other)
		}
		if why != "" && o.history.has(standsIn) {
			return false
		}
		if why != "" && !byPerson {
			o.w.broken(historyIsKept, "tarn has removed the replica on %s, and no other has %s, %s", h.in.place, o.describe(h.version), why)
		}
		return true
	})
}

func (o *oracle) hasFullOwner(shareID string) bool {
	s := o.shareWith(shareID)
	return s != nil && o.hostOf(o.ownerOf(s)).host.wasFull
}
