package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A replica that stays may have a snapshot, and yet prune it sooner than the one that goes. A pin makes it keep that.

// pin returns the pin that keeps a snapshot for as long as the first of history would be kept. A periodic state ages from
// the time of the next one.
func (r *round) pin(snap *tarnv1.ListedSnapshot, history []*tarnv1.ListedSnapshot) *tarnv1.Pin {
	soon := r.now.Truncate(time.Hour).Add(2 * time.Hour).Unix() // the same in the next rounds
	pin, age, from := &tarnv1.Pin{Guid: snap.GetGuid()}, history[0].GetKeepSeconds(), soon
	if age == math.MaxUint32 {
		return pin
	}
	if i := slices.IndexFunc(history[1:], func(next *tarnv1.ListedSnapshot) bool { return next.GetName() == "" || snap.GetName() != "" }); i >= 0 {
		from = history[1+i].GetTakenAt()
	}
	pin.Until = &timestamppb.Timestamp{Seconds: max(max(from, snap.GetTakenAt())+int64(age), soon)}
	return pin
}

// pinCommands returns the commands for those pins, by replica, that the log does not have yet.
func (r *round) pinCommands(all map[string][]*tarnv1.Pin) (commands []*raftv1.Command) {
	end := func(pin *tarnv1.Pin) int64 { return cmp.Or(pin.GetUntil().GetSeconds(), math.MaxInt64) }
	for _, id := range slices.Sorted(maps.Keys(all)) {
		rep, _ := r.view.Replica(id)
		logged := map[uint64]int64{}
		for _, pin := range rep.GetPins() {
			logged[pin.GetGuid()] = max(logged[pin.GetGuid()], end(pin))
		}
		if pins := slices.DeleteFunc(all[id], func(pin *tarnv1.Pin) bool { return logged[pin.GetGuid()] >= end(pin) }); len(pins) > 0 {
			commands = append(commands, &raftv1.Command{Verb: &raftv1.Command_PinSnapshots{PinSnapshots: &raftv1.PinSnapshots{ReplicaId: id, Pins: pins}}})
		}
	}
	return commands
}

func (c *comparison) awaitPins() step {
	if len(c.pins) == 0 {
		return step{}
	}
	return c.waits("for the other replicas to keep the snapshots of %s as long as it would have", c.old.GetId())
}

// bequeath pins the snapshots that a drained active replica has sent to its heir. It precedes the promotion, since the
// old host may be lost before its removal check.
func (l *layout) bequeath() {
	pins, heir := map[string][]*tarnv1.Pin{}, l.heir(l.owner)
	for s, owner := range l.parts(l.owner) {
		next := l.view.Beside(s.Share, heir)
		find, all := holdings{next.GetId(): l.listOf(s, next)}.finder(), l.listOf(s, owner).GetSnapshots()
		for i, snap := range all {
			recent := snap.GetName() == "" && l.now.Unix()-snap.GetTakenAt() < briefly // the two lists may be of different moments
			if on, other := find(snap); other != nil && other.GetKeepSeconds() < snap.GetKeepSeconds() && !recent && !s.isDeleted(snap) {
				pins[on] = append(pins[on], l.pin(other, all[i:]))
			}
		}
	}
	for _, cmd := range l.pinCommands(pins) {
		l.propose(cmd)
	}
}

// pinFirst returns a wait in place of a step that leaves an orphan, until the other replicas list its snapshots as pinned.
// Such a replica gets no removal check, and its orphan may be purged.
func (l *layout) pinFirst(rep *tarnv1.Replica, orphan step) step {
	c, s := l.compare(rep), orphan
	if c.unpinned {
		s = c.awaitPins()
	}
	s.pinning = c
	return s
}
