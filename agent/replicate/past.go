package replicate

import (
	"maps"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// freshForeign is the age up to which another tool's snapshot is sent whatever the copy's policy says.
const freshForeign = time.Hour

// losingSteps is after how many steps in a row that did not shorten a copy's backlog it skips states.
const losingSteps = 3

// follower is what the source knows of a copy from its requests.
type follower struct {
	have []zfs.GUID // newest first
	base zfs.GUID   // the newest of them that is here, too
	// backlog is how many states it lacked at its last step, losing for how many steps that did not shrink.
	backlog, losing int
}

// past returns the snapshots that a copy is sent beside users' and the newest: the states that its policy
// keeps, and the latest of other tools. A rule that keeps every snapshot gives way to the RPO and to a
// promotion: it is ignored while the copy cannot keep up, and for the snapshots that a promotion takes.
// It is safe beside Run.
func (w *Worker) past(receiver string, have []zfs.GUID, versions zfs.History) map[zfs.GUID]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(w.assigned.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetReplicaId() == receiver })
	if i < 0 {
		return nil
	}
	peer, before, base := w.assigned.GetPeers()[i], w.followers[receiver], newestOf(have, versions)
	now := follower{have: have, base: base.GUID}
	lacking := slices.DeleteFunc(versions.Snapshots(), func(v zfs.Version) bool { return v.CreateTXG <= base.CreateTXG })
	var past map[zfs.GUID]bool
	if len(lacking) > 1 {
		past = pastOf(peer, versions, lacking, w.hurry)
		now.backlog, now.losing = len(past), before.losing
	}
	if moved := before.base != 0 && before.base != now.base; moved {
		if now.losing++; now.backlog < before.backlog || now.backlog <= 1 {
			now.losing = 0
		}
	}
	w.followers[receiver] = now
	if now.losing >= losingSteps {
		return pastOf(peer, versions, lacking, time.Unix(1, 0))
	}
	return past
}

// newestOf returns the snapshot or bookmark of the first GUID that has one.
func newestOf(guids []zfs.GUID, versions zfs.History) zfs.Version {
	for _, guid := range guids {
		if i := slices.IndexFunc(versions, func(v zfs.Version) bool { return v.GUID == guid }); i >= 0 {
			return versions[i]
		}
	}
	return zfs.Version{}
}

// pastOf picks from the lacking snapshots. Those from sparseFrom on are not picked by a rule that keeps
// every snapshot; the zero time means none.
func pastOf(peer *tarnv1.Peer, versions, lacking zfs.History, sparseFrom time.Time) map[zfs.GUID]bool {
	now, past := time.Now(), map[zfs.GUID]bool{}
	all, sparse := retention.Kept(peer.GetKeep(), versions, now, false), retention.Kept(peer.GetKeep(), versions, now, true)
	for _, v := range lacking {
		dense := sparseFrom.IsZero() || v.Creation.Before(sparseFrom)
		fresh := naming.IsForeign(v.Name) && now.Sub(v.Creation) < freshForeign
		if !v.Creation.Before(peer.GetHistorySince().AsTime()) && (sparse[v.GUID] || dense && (all[v.GUID] || fresh)) {
			past[v.GUID] = true
		}
	}
	return past
}

// noteAssignment forgets followers that are gone, and notes when a promotion began. The caller has the lock.
func (w *Worker) noteAssignment(a *tarnv1.Assignment) {
	maps.DeleteFunc(w.followers, func(id string, _ follower) bool { return !slices.Contains(peerReplicas(a), id) })
	if a.GetPreparingOpId() == "" && a.GetOpId() == "" {
		w.hurry = time.Time{}
	} else if w.hurry.IsZero() {
		w.hurry = time.Now()
	}
}

// copied returns the snapshots that a copy had at its last request, and that its policy still keeps.
func (w *Worker) copied() map[zfs.GUID]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	copied := map[zfs.GUID]bool{}
	for _, peer := range w.s.a.GetPeers() {
		kept := retention.Kept(peer.GetKeep(), w.s.f.versions, time.Now(), false)
		for _, guid := range w.followers[peer.GetReplicaId()].have {
			copied[guid] = copied[guid] || kept[guid]
		}
	}
	return copied
}
