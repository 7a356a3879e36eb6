package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// simSnapshot is a snapshot of a simReplica.
type simSnapshot struct {
	at time.Time
	// parent is the snapshot before it, whose writes it has, too.
	parent uint64
	// name is set unless it is one of tarn's. madeOn is then the dataset on which it was not received, or nil.
	name   string
	madeOn *simReplica
}

const forever = math.MaxUint32 * time.Second

// keeps returns the age up to which a policy keeps one snapshot of a history, and the length of its slot. The policies of
// these tests have one rule.
func (w *world) keeps(policy *tarnv1.KeepPolicy, history []uint64, guid uint64) (age, slot time.Duration) {
	if len(policy.GetRules()) == 0 || w.ledger == nil {
		return 0, 0
	}
	snap, next := w.taken[guid], w.now
	age, slot = policy.GetRules()[0].GetUpTo().AsDuration(), policy.GetRules()[0].GetEvery().AsDuration()
	for _, later := range slices.Backward(history[slices.Index(history, guid)+1:]) {
		if w.taken[later].name == "" {
			next = w.taken[later].at
		}
	}
	if snap.name != "" {
		slot = 0
	}
	if w.now.Sub(snap.at) > age || sameSlot(snap.at, next, slot) {
		return 0, 0
	}
	return age, slot
}

func sameSlot(a, b time.Time, slot time.Duration) bool {
	return slot > 0 && a.Add(-time.Second).Truncate(slot).Equal(b.Add(-time.Second).Truncate(slot))
}

// retains is keeps for a dataset, with its own snapshots and its pins.
func (w *world) retains(r *simReplica, guid uint64) (age, slot time.Duration) {
	if w.taken[guid].madeOn == r {
		return forever, 0
	}
	age, slot = w.keeps(r.assigned.GetKeep(), r.history, guid)
	for _, pin := range r.assigned.GetPins() {
		switch {
		case pin.GetGuid() != guid:
		case pin.GetUntil() == nil:
			return forever, 0
		default:
			age, slot = max(age, pin.GetUntil().AsTime().Sub(w.taken[guid].at.Truncate(time.Second))), 0
		}
	}
	return age, slot
}

// awaitedBy returns the snapshots of r after head that a policy keeps.
func (w *world) awaitedBy(r *simReplica, policy *tarnv1.KeepPolicy, head uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(r.history[slices.Index(r.history, head)+1:]), func(guid uint64) bool {
		age, _ := w.keeps(policy, r.history, guid)
		return age == 0
	})
}

// thin is a run of retention.
func (w *world) thin(r *simReplica) {
	a := r.assigned
	needed := slices.Concat(a.GetProtectedGuids(), r.history[max(0, len(r.history)-2):], slices.Collect(maps.Values(r.snaps)))
	for _, peer := range slices.Concat(a.GetPeers(), a.GetInheritance().GetCopies()) {
		needed = append(needed, w.awaitedBy(r, peer.GetKeep(), peer.GetHeadGuid())...)
		if held := w.hosts[peer.GetHostId()].data[peer.GetReplicaId()]; held != nil {
			needed = append(needed, held.head())
		}
	}
	r.history = slices.DeleteFunc(slices.Clone(r.history), func(guid uint64) bool {
		age, _ := w.retains(r, guid)
		inherited := a.GetInheritance() != nil && (w.taken[guid].name != "" || !w.taken[guid].at.After(a.GetInheritance().GetUpTo().AsTime()))
		return age == 0 && !inherited && !slices.Contains(needed, guid)
	})
}

// received returns the history of r after a pull. Its snapshots after the last common one are put aside.
func (w *world) received(r, from *simReplica) []uint64 {
	if w.ledger == nil {
		return slices.Clone(from.history)
	}
	for r.head() != 0 && !slices.Contains(from.history, r.head()) {
		w.ledger.aside[r.head()], r.history = true, r.history[:len(r.history)-1]
	}
	wanted := slices.Concat(w.awaitedBy(from, r.assigned.GetKeep(), r.head()), slices.Collect(maps.Values(from.snaps)))
	inherits := slices.ContainsFunc(from.assigned.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetInherits() && p.GetReplicaId() == r.assigned.GetReplicaId() })
	if !slices.ContainsFunc(from.assigned.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetReplicaId() == r.assigned.GetReplicaId() }) {
		return r.history
	}
	for _, guid := range from.history[slices.Index(from.history, r.head())+1:] {
		if inherits || guid == from.head() || slices.Contains(wanted, guid) {
			r.history = append(r.history, guid)
		}
	}
	return r.history
}

// obeyDeletion follows an order to delete a dataset.
func (h *simHost) obeyDeletion(r *simReplica) {
	check := r.assigned.GetRemovalCheck()
	r.challenge = cmp.Or(r.challenge, h.w.newGUID())
	if r.gone = check == nil || r.head() == 0 || check.GetPassed() && check.GetChallenge() == r.challenge; r.gone && h.w.ledger != nil {
		h.w.ledger.checkDestruction(r)
	}
}

func (h *simHost) list(r *simReplica) *tarnv1.SnapshotList {
	out := &tarnv1.SnapshotList{Round: r.assigned.GetListRound(), Challenge: r.challenge, Awaited: map[string]*tarnv1.StateList{}}
	out.ForeignChild, out.ForeignChildrenEmpty = r.below.GetForeignChild(), r.below.GetForeignChildrenEmpty()
	if h.adopted && r.assigned.GetMemberName() != "" {
		out.Snapshots = append(out.Snapshots, &tarnv1.ListedSnapshot{Guid: math.MaxUint64, Name: "earlier", KeepSeconds: math.MaxUint32})
	}
	for _, guid := range r.sole {
		snap := &tarnv1.ListedSnapshot{Guid: guid, TakenAt: int64(guid) * 86400, KeepSeconds: 1 << 31, SlotSeconds: 86400}
		pinned := slices.ContainsFunc(r.assigned.GetPins(), func(p *tarnv1.Pin) bool { return p.GetGuid() == guid })
		if r.prunesSole && (!pinned || r.ignoresPins) {
			snap.KeepSeconds = 0
		}
		out.Snapshots = append(out.Snapshots, snap)
	}
	for _, guid := range r.history {
		age, slot := h.w.retains(r, guid)
		out.Snapshots = append(out.Snapshots, &tarnv1.ListedSnapshot{
			Guid: guid, Name: h.w.taken[guid].name, TakenAt: h.w.taken[guid].at.Unix(), KeepSeconds: uint32(age / time.Second), SlotSeconds: uint32(slot / time.Second),
		})
	}
	for _, peer := range r.assigned.GetPeers() {
		out.Awaited[peer.GetReplicaId()] = &tarnv1.StateList{KeptGuids: h.w.awaitedBy(r, peer.GetKeep(), peer.GetHeadGuid())}
	}
	return out
}

// extent has only tarn's own states, as that of an agent does.
func (h *simHost) extent(r *simReplica) *tarnv1.HistoryExtent {
	out := &tarnv1.HistoryExtent{KeptStates: int32(len(r.sole)), ReceivedWhole: !h.adopted}
	for _, guid := range r.history {
		if age, _ := h.w.keeps(r.assigned.GetKeep(), r.history, guid); age > 0 && h.w.taken[guid].name == "" {
			if h.w.now.Sub(h.w.taken[guid].at) > time.Hour {
				out.KeptStates++
			}
		}
	}
	return out
}

// dataOn returns the dataset of a share on a host, or nil.
func (w *world) dataOn(share, host string) *simReplica {
	return w.hosts[host].data[w.replicaOn(share, host).GetId()]
}

// giveOldStates gives the share "s" on each host that many of the same old states.
func (w *world) giveOldStates(counts map[string]uint64) {
	for host, n := range counts {
		r := w.dataOn("s", host)
		for r.sole = nil; n > 0; n-- {
			r.sole = append(r.sole, 10000-n)
		}
	}
}

// lists returns the answers that the hosts would give for the plan of a drain.
func (w *world) lists() map[string]*tarnv1.SnapshotList {
	all := map[string]*tarnv1.SnapshotList{}
	for _, h := range w.hosts {
		for id, r := range h.data {
			all[id] = h.list(r)
		}
	}
	return all
}
