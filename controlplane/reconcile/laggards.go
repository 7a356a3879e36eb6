package reconcile

import (
	"cmp"
	"iter"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A laggard is a copy that is behind, or may be away. It needs its newest snapshot on the active replica, as the base of
// its next increment, and the later states that its policy keeps.

// laggards yields the laggards among the replicas of the layout's share or of a member, without except and without those
// on a draining host.
func (l *layout) laggards(s *shareFacts, except *tarnv1.Replica) iter.Seq[*tarnv1.Replica] {
	return func(yield func(*tarnv1.Replica) bool) {
		for _, o := range s.replicas {
			if o == except || o.GetId() == s.owner() || !raftfsm.HasData(o) || raftfsm.Mirrored(s.Share) || draining(l.hostForDrain(o.GetHostId())) {
				continue
			}
			if (raftfsm.MayBeAway(o) || l.ownFlaws(s, o)&forPromise.bars() != 0) && !yield(o) {
				return
			}
		}
	}
}

// baseOf returns the newest snapshot that a copy is known to have.
func (s *shareFacts) baseOf(rep *tarnv1.Replica) uint64 {
	return cmp.Or(s.report(rep.GetId()).GetHeadGuid(), rep.GetHeadGuid())
}

// awaitLaggards returns a wait if heir, as the active replica, could not give a laggard all that the present one can.
// In the plan of a drain heir may be nil, and is then taken to get all snapshots.
func (l *layout) awaitLaggards(heir *tarnv1.Replica) step {
	for s, owner := range l.parts(l.owner) {
		next := l.view.Beside(s.Share, heir)
		has, gets := l.listOf(s, owner), l.listOf(s, next)
		if heir == nil {
			gets = &tarnv1.SnapshotList{Snapshots: has.GetSnapshots()}
		}
		for o := range l.laggards(s, next) {
			switch {
			case has == nil:
				return l.awaitList(l.owner)
			case gets == nil:
				return l.awaitList(heir)
			case !passesOn(has, gets, s.baseOf(o), has.GetAwaited()[o.GetId()].GetKeptGuids()):
				return l.awaitLaggard(o, l.owner)
			}
		}
	}
	return step{}
}

// passesOn reports whether a base, and the awaited states after it, go from the active replica to its heir. The snapshots
// after the heir's newest are still on their way.
func passesOn(has, gets *tarnv1.SnapshotList, base uint64, awaited []uint64) bool {
	lacks := map[uint64]bool{base: hasBase(has, base) && !hasBase(gets, base)}
	for _, guid := range awaited {
		lacks[guid] = true
	}
	received, overtaken := map[uint64]bool{}, false
	for _, snap := range gets.GetSnapshots() {
		delete(lacks, snap.GetGuid())
		received[snap.GetGuid()] = true
	}
	for _, snap := range slices.Backward(has.GetSnapshots()) {
		// The heir's list may be the newer one, and then only the time tells that it is past a snapshot.
		overtaken = overtaken || received[snap.GetGuid()] || snap.GetTakenAt() < newest(gets).GetTakenAt()
		if lacks[snap.GetGuid()] && overtaken {
			return false
		}
		if snap.GetGuid() == base {
			return true
		}
	}
	return !lacks[base] // it is only a bookmark, which cannot be sent
}

// awaitLaggard returns the wait for a copy that depends on holder.
func (l *layout) awaitLaggard(laggard, holder *tarnv1.Replica) step {
	s := l.waits("for the copy on %s to catch up: it needs snapshots that only replica %s has. Bring it back, and run `tarn replica resync %s`; "+
		"`tarn replica delete %[3]s --force` gives it up", l.hostName(laggard), holder.GetId(), l.view.Promotable(laggard))
	s.stuck = l.lost(laggard)
	return s
}
