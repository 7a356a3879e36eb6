package replicate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"tarn/agent/cadence"
	"tarn/agent/naming"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

// tracked says what the cadence has to do for this replica; ok is false while it
// may not snapshot it: not active, or not yet marked so.
func (w *Worker) tracked() (t cadence.Tracked, ok bool) {
	a, f := w.s.a, &w.s.f
	if a.GetRole() != tarnv1.Role_ROLE_ACTIVE || f.ds == nil || !w.s.own() || f.marks.role != rolePrimary || f.marks.epoch != a.GetEpoch() {
		return cadence.Tracked{}, false
	}
	t = cadence.Tracked{
		Share: a.GetShareId(), Replica: a.GetReplicaId(), Dataset: w.l.dataset(), Epoch: a.GetEpoch(),
		Every: a.GetCadence().AsDuration(), Peers: peerHosts(a), Notify: w.poke,
		Resyncs: peerResyncs(a), Catalog: &w.catalog, History: a.GetKeep() != nil, Renewals: w.renewals,
	}
	for _, s := range a.GetSnapshots() {
		if s.GetGuid() == 0 && s.GetManagedFrom() == "" {
			t.Wanted = append(t.Wanted, naming.UserPrefix+s.GetSnapshotId())
		}
	}
	return t, true
}

func peerHosts(a *tarnv1.Assignment) []string {
	var hosts []string
	for _, p := range a.GetPeers() {
		hosts = append(hosts, p.GetHostId())
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// peerResyncs are the resyncs that the replicas which follow this one were asked for.
func peerResyncs(a *tarnv1.Assignment) map[string]uint64 {
	var all map[string]uint64
	for _, p := range a.GetPeers() {
		if p.GetResyncGeneration() == 0 {
			continue
		}
		if all == nil {
			all = map[string]uint64{}
		}
		all[p.GetReplicaId()] = p.GetResyncGeneration()
	}
	return all
}

// noticeTracking acts on a dataset that the cadence has found unmounted.
func (w *Worker) noticeTracking() {
	t, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	if !ok || t.Listed.IsZero() {
		return
	}
	if w.s.f.ds.Mounted && !t.Mounted && t.Listed.After(w.s.mountedAt) {
		w.stale = true
		w.lostMount(t.Listed.Sub(w.s.mountedAt))
		w.s.mountedAt = t.Listed
	}
}

// lastsFor is how long a mount has to last for its end to be somebody's doing, which is
// mended at once.
const lastsFor = time.Minute

// errMountLost: zfs-fuse serves a thousand filesystems, and lets go of the next one a
// moment after its mount has succeeded.
var errMountLost = errors.New("the dataset does not stay mounted: look who unmounts it, and whether there are more filesystems than zfs-fuse can serve (1,000)")

// lostMount holds up the next mount the longer the more often the last ones were short.
func (w *Worker) lostMount(lasted time.Duration) {
	if lasted > lastsFor {
		w.brief = 0
		return
	}
	f := &failure{count: w.brief, since: time.Now()}
	if w.brief++; w.brief > 1 {
		f.add(errMountLost, time.Now())
		w.failures[doMount] = f
	}
}

// postFrozen lets the followers of a demoted owner see its final snapshot; others
// post nothing.
func (w *Worker) postFrozen() {
	a, n := w.s.a, w.s.head()
	if !w.s.acked() || n.GUID == 0 {
		w.cfg.Board.Withdraw(w.cfg.ReplicaID)
		return
	}
	w.cfg.Board.Publish(stream.Head{
		Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch(), GUID: n.GUID, Created: n.Creation,
		Frozen: true, Peers: peerHosts(a),
	})
}

// followSource watches the source's heads and wants to pull when they change.
func (w *Worker) followSource() {
	src := w.s.a.GetSource()
	key := fmt.Sprintf("%s %s %s %d", src.GetHostId(), src.GetAddress(), src.GetReplicaId(), w.s.a.GetEpoch())
	if w.follow == nil || w.source != key {
		w.unfollow()
		w.follow, w.source = w.cfg.Feed.Follow(src, w.poke), key
		w.mu.Lock()
		w.view.follow = w.follow
		w.mu.Unlock()
	}
	seen, ok := w.follow.Seen()
	if !ok || seen.Epoch != w.s.a.GetEpoch() {
		return
	}
	if seen.Resynced[w.cfg.ReplicaID] >= w.resync.wanted {
		w.resync.servedBy(seen.GUID)
	}
	w.s.props.hear(seen.Properties)
	if seen.GUID != w.s.news {
		w.s.news = seen.GUID
		if f := w.failures[doPullStaging]; f != nil && quiet(f.err) {
			f.until = time.Time{}
		}
		// Also for an older one: the source may have been rolled back.
		w.s.wantPull = w.s.wantPull || seen.GUID != w.s.head().GUID
	}
}

// finishResync ends an open resync when all that it was for is here.
func (w *Worker) finishResync() {
	r := &w.resync
	if w.s.a.GetRole() != tarnv1.Role_ROLE_SECONDARY || !r.open() || r.compared != r.wanted {
		return
	}
	if w.holdsEnough() {
		r.done, r.enough = r.wanted, nil
	}
}

// holdsEnough goes by the source's word, or by the clock: a source of an older build does
// not say which snapshot is enough. What was equal to the live data after the resync was
// asked for has everything.
func (w *Worker) holdsEnough() bool {
	for _, guid := range w.resync.enough {
		if _, here := w.s.f.versions.Find(guid); here {
			return true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view.measure()
	w.view.clock.holds(w.s.head().GUID)
	return w.view.clock.asOf.After(w.resync.asked)
}
