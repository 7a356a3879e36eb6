package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tarn/agent/cadence"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// subscription follows the heads of a source.
type subscription struct {
	follow *stream.Following
	source string // identifies the source and its epoch
	// rollCall is the source's last request for this replica's snapshots, and answers is true until a pull for it is due.
	rollCall uint64
	answers  bool
}

// tracked returns the replica's entry for the snapshot cadence. ok is false while the replica must not
// be snapshotted, because it is not active or its marks do not say so yet.
func (w *Worker) tracked() (t cadence.Tracked, ok bool) {
	a, f := w.s.a, &w.s.f
	if a.GetRole() != tarnv1.Role_ROLE_ACTIVE || f.ds == nil || !w.s.own() || f.marks.Role != inventory.RolePrimary || f.marks.Epoch != a.GetEpoch() || w.leftAlone() || a.GetPaused() ||
		w.s.isSource() && w.s.unclaimed() {
		return cadence.Tracked{}, false
	}
	t = cadence.Tracked{
		Share: a.GetShareId(), Replica: a.GetReplicaId(), Dataset: w.l.dataset(), Epoch: a.GetEpoch(),
		Every: a.GetCadence().AsDuration(), Peers: peerHosts(a), Notify: w.poke,
		Resyncs: peerResyncs(a), Catalog: &w.catalog, History: retention.KeepsHistory(a.GetKeep()), Renewals: w.key.renewals, InPlace: w.s.inPlace(),
		Volume: f.ds.Volume, OneInstant: a.GetOneInstant(), WholeRounds: !a.GetIdleInstants(),
	}
	if t.OneInstant && a.GetTree() != nil {
		t.Root = cmp.Or(a.GetContainer(), t.Dataset)
	} else if t.OneInstant {
		t.Member = a.GetMemberName()
	}
	if t.OneInstant || slices.ContainsFunc(a.GetPeers(), (*tarnv1.Peer).GetMayRest) {
		t.Group = a.GetGroupId()
	}
	if a.GetMirror() != nil {
		t.Peers = nil // they only fetch a user's snapshot, so the brick needs no others
	}
	for _, s := range a.GetSnapshots() {
		if s.GetGuid() == 0 && s.GetManagedFrom() == "" {
			t.Wanted = append(t.Wanted, cadence.Wanted{Name: naming.UserPrefix + s.GetSnapshotId(), Set: s.GetGroupSnapshotId(), Size: int(s.GetGroupSize())})
		}
	}
	return t, true
}

func (w *Worker) isTracked() bool {
	_, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	return ok
}

func peerHosts(a *tarnv1.Assignment) []string {
	var hosts []string
	for _, p := range a.GetPeers() {
		hosts = append(hosts, p.GetHostId())
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// peerResyncs returns the resync generations requested for this replica's secondaries, by replica.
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

// noticeTracking marks the facts as stale if the cadence has found the dataset unexpectedly unmounted.
func (w *Worker) noticeTracking() {
	if at, found := w.foundUnmounted(w.s.mountedAt); found && !w.s.isSource() && w.s.f.ds.Mounted {
		w.stale = true
		w.lostMount(at.Sub(w.s.mountedAt))
		w.s.mountedAt = at
	}
}

// foundUnmounted reports whether the cadence has found the dataset unmounted after a time, and when.
func (w *Worker) foundUnmounted(after time.Time) (at time.Time, found bool) {
	t, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	return t.Listed, ok && !t.Mounted && t.Listed.After(after)
}

// whileMounted returns a context that ends when a dataset of a tree loses its mount. Its export waits for the members
// inside it, and those then wait for that mount.
func (w *Worker) whileMounted(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	if mountedAt := w.s.mountedAt; w.s.inTree() && w.s.mounted() {
		go func() {
			for loop.Sleep(ctx, time.Second) == nil {
				if _, found := w.foundUnmounted(mountedAt); found {
					cancel()
				}
			}
		}()
	}
	return ctx, cancel
}

// lastsFor is how long a mount must have lasted for its loss to count as a one-time event, which is
// repaired without backoff.
const lastsFor = time.Minute

// errMountLost reports repeated short-lived mounts. zfs-fuse serves at most a thousand filesystems,
// and drops any further one just after its mount has succeeded.
var errMountLost = errors.New("the dataset does not stay mounted: look who unmounts it, and whether there are more filesystems than zfs-fuse can serve (1,000)")

// lostMount records the loss of a mount, and backs off the next mount if several in a row were
// short-lived.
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

// publishFinal publishes the final snapshot of a demoted owner on the board, so that its secondaries
// pull it, and likewise the head of an off-site replica in a recovery. For any other replica it withdraws the board's entry.
func (w *Worker) publishFinal() {
	a, n := w.s.a, w.s.head()
	early := w.s.stopped() && naming.IsFinal(n.Name, a.GetEpoch()) && w.s.final() // the stream need not wait for the marks
	if !early && !w.s.acked() && !w.s.inRecovery() || n.GUID == 0 {
		w.cfg.Board.Withdraw(w.cfg.ReplicaID)
		return
	}
	w.cfg.Board.Publish(stream.Head{
		Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch(), GUID: n.GUID, Created: n.Creation,
		Frozen: true, Froze: w.s.froze, Previous: w.s.previous, Peers: peerHosts(a),
	})
}

// followSource subscribes to the source's heads, and sets wantPull when the head changes.
func (w *Worker) followSource() {
	src := w.s.a.GetSource()
	key := fmt.Sprintf("%s %s %s %d", src.GetHostId(), src.GetAddress(), src.GetReplicaId(), w.s.a.GetEpoch())
	if w.feed.follow == nil || w.feed.source != key {
		w.unfollow()
		w.feed.follow, w.feed.source = w.cfg.Feed.Follow(src, w.poke), key
		w.mu.Lock()
		w.view.follow = w.feed.follow
		w.mu.Unlock()
	}
	seen, ok := w.feed.follow.Seen()
	if !ok || seen.Epoch != w.s.a.GetEpoch() {
		return
	}
	if seen.Resynced[w.cfg.ReplicaID] >= w.resync.wanted {
		w.resync.servedBy(seen.GUID)
	}
	w.s.props.hear(seen.Properties)
	if seen.RollCall != w.feed.rollCall { // the answer is a pull, after the snapshots have been listed anew
		w.feed.rollCall, w.feed.answers = seen.RollCall, true
		w.Look()
	}
	if seen.GUID != w.s.news {
		w.s.news = seen.GUID
		if f := w.failures[doPullStaging]; f != nil && isExpected(f.err) {
			f.until = time.Time{}
		}
		// Pull for an older head too, because the source may have been rolled back.
		w.s.wantPull = w.s.wantPull || seen.GUID != w.s.head().GUID
	}
}

// finishResync completes an open resync once the comparison is done and the required data has arrived.
func (w *Worker) finishResync() {
	r := &w.resync
	if w.s.a.GetRole() != tarnv1.Role_ROLE_SECONDARY || !r.open() || r.compared != r.wanted {
		return
	}
	if w.holdsEnough() {
		r.done, r.enough = r.wanted, nil
	}
}

// holdsEnough reports whether the replica has all data written before the resync was requested.
// Normally the source names a snapshot that is sufficient. But the source may not hear of the request, and a slow copy
// may skip all the named snapshots. So it is also enough that the head equaled the live data after the request.
func (w *Worker) holdsEnough() bool {
	for _, guid := range w.resync.enough {
		if v, here := w.s.f.versions.Find(guid); here && w.s.survivesFailover(v) {
			return true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view.measure()
	w.view.clock.holds(w.s.lagHead().GUID)
	return w.view.clock.asOf.After(w.resync.asked)
}
