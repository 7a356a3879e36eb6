package replicate

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A deletion that tarn has chosen has a removal check. The worker stops the replica, and reports its snapshots with a
// random challenge. It destroys the dataset only when the leader has passed the check for that challenge. So an order
// that arrives late destroys nothing.

// challengeLife is how long the leader's answer to a challenge counts.
const challengeLife = 5 * time.Minute

// challenge is SnapshotList.challenge, with the state of the dataset that it stands for.
type challenge struct {
	number    uint64
	made      time.Time
	newest    uint64 // the createtxg of the newest snapshot
	otherData bool
}

// renewChallenge replaces a challenge that is old, or whose dataset has got new data.
func (s *state) renewChallenge(now time.Time) {
	if s.a.GetRemovalCheck() == nil {
		return
	}
	// The monotonic clock stands still while the machine is suspended.
	c, newest := s.challenge, s.f.versions.Newest().CreateTXG
	old := max(now.Sub(c.made), now.Round(0).Sub(c.made)) > challengeLife
	otherData := newest != 0 && s.f.ds.Written > 0 && s.f.marks.Role != inventory.RolePrimary // see unsent for that one
	if old || newest > c.newest || newest == c.newest && otherData != c.otherData {
		s.challenge = challenge{rand.Uint64() | 1, now, newest, otherData}
	}
}

// awaitsCheck reports whether the dataset may not be destroyed yet.
func (s *state) awaitsCheck() bool {
	check := s.a.GetRemovalCheck()
	return check != nil && !(check.GetPassed() && check.GetChallenge() == s.challenge.number)
}

// listable returns the versions for a SnapshotList, without the empty snapshots that another tool has added to a copy.
// It returns nil if they are not known.
func (w *Worker) listable() *zfs.History {
	s := &w.s
	switch {
	case !s.looked || w.failures[doIdle] != nil || s.f.away != "" || s.f.moved != nil:
		return nil
	case s.f.ds == nil || !s.own() || s.gone:
		return &zfs.History{}
	}
	versions := s.f.versions
	if head := s.head(); head.GUID != versions.Newest().GUID {
		versions = slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return v.CreateTXG > head.CreateTXG })
	}
	if s.a.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE { // each brick takes tarn's snapshots itself
		versions = slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return !naming.IsForeign(v.Name) })
	}
	return &versions
}

// Snapshots returns the replica's list as of its last report, without the snapshots that a newer listing lacks. It is nil
// if they are not known. Any goroutine may call it.
func (w *Worker) Snapshots(ctx context.Context, newer zfs.History) *tarnv1.SnapshotList {
	w.mu.Lock()
	a, versions := w.assigned, w.view.listable
	w.mu.Unlock()
	if versions == nil {
		return nil
	}
	w.findRepeats(ctx, newer)
	present := map[string]bool{}
	for _, v := range newer {
		present[v.Name] = true
	}
	list := w.pruner.List(a, slices.DeleteFunc(slices.Clone(*versions), func(v zfs.Version) bool { return !present[v.Name] }))
	child := w.foreignChild(ctx, a, lookAgain)
	list.ForeignChild, list.ForeignChildrenEmpty, list.HeldSnapshot = child.name, child.allEmpty, w.heldSnapshot(ctx, newer)
	return list
}

// foreignChild is a dataset below a replica that is no replica itself.
type foreignChild struct {
	name string
	// allEmpty means that it, and all others of its kind, are containers whose files need no copy, or that seem to have none.
	allEmpty bool
}

// foreignChild prefers one that may have data. If the listing fails it finds none: ZFS destroys no parent anyway.
func (w *Worker) foreignChild(ctx context.Context, a *tarnv1.Assignment, maxAge time.Duration) (found foreignChild) {
	seen, err := w.cfg.Inventory.Datasets(ctx, maxAge, strings.TrimSuffix(w.Dataset(), "/"+a.GetMemberName()))
	if err != nil || seen.Replica(w.cfg.ReplicaID, w.Dataset()) == nil {
		return found
	}
	empty := sync.OnceValues(func() (zfs.Dataset, error) { return w.cfg.Engine.Dataset(ctx, w.l.root()) })
	for _, d := range seen.Below(w.Dataset()) {
		if d.Local(naming.MarkReplica) != "" || d.Local(naming.MarkContainer) != "" {
			continue
		}
		if !isEmptyContainer(d, empty) {
			return foreignChild{name: d.Name}
		}
		found = foreignChild{name: d.Name, allEmpty: true}
	}
	return found
}

// isEmptyContainer reports whether d is a container whose files need no copy, or that seems to have none. empty returns a
// dataset of its pool that has none.
func isEmptyContainer(d zfs.Dataset, empty func() (zfs.Dataset, error)) bool {
	like, err := empty()
	seemsEmpty := err == nil && !inventory.MayHaveFiles(d, like.Referenced) && d.SnapshotsUsed == 0
	return inventory.IsContainer(d) && (seemsEmpty || strings.EqualFold(d.Local(naming.Exclude), naming.ExcludeFiles))
}

// heldSnapshot returns SnapshotList.held_snapshot. If the listing fails it finds none: ZFS destroys no held snapshot anyway.
func (w *Worker) heldSnapshot(ctx context.Context, versions zfs.History) string {
	for _, v := range versions {
		if v.UserRefs == 0 {
			continue
		}
		holds, _ := w.cfg.Engine.Holds(ctx, v.FullName())
		if slices.ContainsFunc(holds, func(h zfs.Hold) bool {
			return naming.HoldOwner(h.Tag) == "" && h.Tag != naming.HoldDivergent && !strings.HasPrefix(h.Tag, ".send-")
		}) {
			return v.FullName()
		}
	}
	return ""
}

// findRepeats prepares the list. A snapshot that cannot be compared is listed as a state of its own.
func (w *Worker) findRepeats(ctx context.Context, versions zfs.History) {
	if err := w.pruner.FindRepeats(ctx, w.cfg.Engine, versions); err != nil {
		w.log.Debug("snapshots not compared", "err", err)
	}
}

// lookForObstacles updates the repeats, the foreign child and the held snapshot of a copy that may be removed.
func (w *Worker) lookForObstacles(ctx context.Context) {
	if w.s.a.GetListStates() && w.s.a.GetRole() != tarnv1.Role_ROLE_ACTIVE && w.s.a.GetOpId() == "" {
		w.findRepeats(ctx, w.s.f.versions)
	}
	if w.s.foreignChild, w.s.heldSnapshot = (foreignChild{}), ""; w.s.a.GetListStates() && w.s.following() && w.s.a.GetOpId() == "" {
		w.s.foreignChild, w.s.heldSnapshot = w.foreignChild(ctx, w.s.a, maintainEvery/2), w.heldSnapshot(ctx, w.s.f.versions)
	}
}

// snapshotList returns the list for the report, or nil.
func (w *Worker) snapshotList() *tarnv1.SnapshotList {
	s, versions := &w.s, w.listable()
	if versions == nil {
		return nil
	}
	list := w.pruner.List(s.a, *versions)
	list.Round, list.Challenge, list.OtherData = s.a.GetListRound(), s.challenge.number, s.challenge.otherData
	list.ForeignChild, list.ForeignChildrenEmpty, list.HeldSnapshot = s.foreignChild.name, s.foreignChild.allEmpty, s.heldSnapshot
	return list
}
