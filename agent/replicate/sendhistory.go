package replicate

import (
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// losingSteps is the number of consecutive pulls without a shrinking backlog after which a secondary
// skips states.
const losingSteps = 3

// followers is the active replica's knowledge of its secondaries.
type followers struct {
	byReplica map[string]follower
	hurry     time.Time // when the running promotion began
	recalled  time.Time // when HasCopied last asked them
}

// follower is the source's record of one secondary, taken from its pull requests.
type follower struct {
	have []zfs.GUID // newest first
	at   time.Time  // of the request
	base zfs.GUID   // the newest of them that the source also has
	// backlog is the number of states that it lacked at its last pull. losing counts the consecutive
	// pulls in which that number did not shrink.
	backlog, losing int
}

// past returns the snapshots that a secondary is sent in addition to users' snapshots and the newest
// one: those that its policy keeps. The RPO and promotions
// have priority over a rule that keeps every snapshot, so such a rule is ignored while the secondary
// cannot keep up, and for snapshots taken during a promotion. past may be called concurrently with
// Run.
func (w *Worker) past(receiver string, have []zfs.GUID, versions zfs.History) map[zfs.GUID]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(w.assigned.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetReplicaId() == receiver })
	if i < 0 {
		return nil
	}
	peer, before, base := w.assigned.GetPeers()[i], w.copies.byReplica[receiver], newestOf(have, versions)
	now := follower{have: have, at: time.Now(), base: base.GUID}
	lacking := slices.DeleteFunc(versions.Snapshots(), func(v zfs.Version) bool { return v.CreateTXG <= base.CreateTXG })
	var past map[zfs.GUID]bool
	clock := time.Now()
	if w.cfg.Clocks.Disputed() {
		clock = retention.NoAge
	}
	hurry := w.copies.hurry
	if peer.GetInherits() { // each state that it skips would hold up the drain
		hurry = time.Time{}
	}
	if len(lacking) > 1 {
		past = pastOf(peer, versions, lacking, clock, hurry)
		now.backlog, now.losing = len(past), before.losing
		for _, v := range lacking {
			if strings.HasPrefix(v.Name, naming.UserPrefix) && !past[v.GUID] { // each of these takes a pull, too
				now.backlog++
			}
		}
	}
	if moved := before.base != 0 && before.base != now.base; moved {
		if now.losing++; now.backlog < before.backlog || now.backlog <= 1 {
			now.losing = 0
		}
	}
	w.copies.byReplica[receiver] = now
	if now.losing >= losingSteps {
		return pastOf(peer, versions, lacking, clock, time.Unix(1, 0))
	}
	return past
}

// newestOf returns the snapshot or bookmark for the first of guids that is in versions.
func newestOf(guids []zfs.GUID, versions zfs.History) zfs.Version {
	for _, guid := range guids {
		if i := slices.IndexFunc(versions, func(v zfs.Version) bool { return v.GUID == guid }); i >= 0 {
			return versions[i]
		}
	}
	return zfs.Version{}
}

// pastOf selects those of the lacking snapshots that peer should receive. For snapshots created at or
// after sparseFrom it ignores rules that keep every snapshot; the zero time disables that. A peer that inherits
// gets all snapshots, and only the periodic states of the last hour are thinned for it.
func pastOf(peer *tarnv1.Peer, versions, lacking zfs.History, now, sparseFrom time.Time) map[zfs.GUID]bool {
	past := map[zfs.GUID]bool{}
	all, sparse := retention.Kept(peer.GetKeep(), versions, now, false), retention.Kept(peer.GetKeep(), versions, now, true)
	for _, v := range lacking {
		dense := sparseFrom.IsZero() || v.Creation.Before(sparseFrom) || naming.IsMarked(v.Name)
		inherited := peer.GetInherits() && (dense || naming.IsForeign(v.Name) || v.UserRefs > 0 || time.Since(v.Creation) > time.Hour)
		if !v.Creation.Before(peer.GetHistorySince().AsTime()) && (inherited || sparse[v.GUID] || dense && all[v.GUID]) {
			past[v.GUID] = true
		}
	}
	return past
}

// noteAssignment drops the records of removed secondaries, and records when a promotion began. The
// caller holds w.mu.
func (w *Worker) noteAssignment(a *tarnv1.Assignment) {
	maps.DeleteFunc(w.copies.byReplica, func(id string, _ follower) bool { return !slices.Contains(peerReplicas(a), id) })
	if a.GetPreparingOpId() == "" && a.GetOpId() == "" {
		w.copies.hurry = time.Time{}
	} else if w.copies.hurry.IsZero() {
		w.copies.hurry = time.Now()
	}
}

// HasCopied reports whether a secondary has said that it has the newest snapshot. If not, it is asked to
// say that after its next pull. Any goroutine may call it.
func (w *Worker) HasCopied(receiver string) bool {
	t, _ := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.Head.GUID == 0 || slices.Contains(w.copies.byReplica[receiver].have, t.Head.GUID) {
		return true
	}
	if time.Since(w.copies.recalled) > time.Second {
		w.copies.recalled = time.Now()
		w.cfg.Board.CallRoll(w.cfg.ReplicaID)
	}
	return false
}

// rollCallEvery is how long the answers to a roll call count.
const rollCallEvery = 2 * time.Minute

// reported returns, by copy, the snapshots that it has named since the last roll call. If that is too old, it
// makes a new one, whose answers count at a later call.
func (w *Worker) reported() map[string][]zfs.GUID {
	if time.Since(w.upkeep.called) > rollCallEvery {
		w.upkeep.called = time.Now()
		w.cfg.Board.CallRoll(w.cfg.ReplicaID)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	reported := map[string][]zfs.GUID{}
	for id, f := range w.copies.byReplica {
		if f.at.After(w.upkeep.called) {
			reported[id] = f.have
		}
	}
	return reported
}
