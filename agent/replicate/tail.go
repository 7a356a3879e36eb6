package replicate

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Another snapshot tool may run on a secondary's host. A secondary is never written, so that tool's
// snapshots contain nothing that the share lacks. They are ignored, and removed when an incremental
// stream must be received on top of an earlier snapshot.

// tail describes the run of such empty foreign snapshots at the end of a dataset's history.
type tail struct {
	// newest is the newest snapshot at the last examination, and head the newest one before the tail.
	newest zfs.GUID
	head   zfs.GUID
	// shared is the newest snapshot that the source is known to have. The tail begins after it.
	shared zfs.GUID
	// above is the snapshot after which the tail must be removed for the next stream, or 0.
	above zfs.GUID
	// pinned is the newest snapshot if it cannot be removed, and pinnedOn is the base below the tail.
	// The kernel's ZFS can still receive on top of that base, unless the stream is raw.
	pinned, pinnedOn zfs.GUID
	// empty caches the snapshots that are known to contain no changes.
	empty map[zfs.GUID]bool
}

// head returns the newest snapshot, ignoring an examined tail unless the replica is active.
func (s *state) head() zfs.Version {
	newest := s.f.versions.Newest()
	if head, ok := s.f.versions.Find(s.tail.head); ok && s.tail.newest == newest.GUID && s.a.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return head
	}
	return newest
}

// mayBeTail reports whether the newest snapshot is foreign and has not been examined yet.
func (s *state) mayBeTail() bool {
	n := s.f.versions.Newest()
	return n.GUID != 0 && naming.IsForeign(n.Name) && n.GUID != s.tail.newest && n.GUID != s.tail.shared
}

func (s *state) unexamined() bool { return s.mayBeTail() && !s.pulling }

func (w *Worker) examineTail(ctx context.Context) error {
	t, empty := &w.s.tail, map[zfs.GUID]bool{}
	snaps := w.s.f.versions.Snapshots()
	i := len(snaps) - 1
	for ; i > 0 && naming.IsForeign(snaps[i].Name) && snaps[i].GUID != t.shared; i-- {
		if !t.empty[snaps[i].GUID] {
			change, err := w.cfg.Engine.Compare(ctx, snaps[i-1], snaps[i])
			if err != nil {
				return err
			}
			if change != zfs.ChangeNone {
				break
			}
		}
		empty[snaps[i].GUID] = true
	}
	t.newest, t.head, t.empty = snaps[len(snaps)-1].GUID, snaps[i].GUID, empty
	return nil
}

// onlyTailAfter reports whether all snapshots after base are part of the tail, and there are some.
func (s *state) onlyTailAfter(base zfs.GUID) bool {
	after := s.f.versions.After(base)
	return base != 0 && len(after) > 0 && !slices.ContainsFunc(after, func(v zfs.Version) bool { return !s.isTail(v) })
}

// isTail reports whether a snapshot is an empty one that another tool took of a copy. One from the replica's time as the owner is none.
func (s *state) isTail(v zfs.Version) bool {
	return s.tail.empty[v.GUID] && s.guard().Allows(retention.InTheWay, v)
}

// overTail reports whether the next stream must be received despite a tail that cannot be removed.
func (s *state) overTail() bool {
	return s.tail.pinned != 0 && s.tail.pinned == s.f.versions.Newest().GUID
}

// tailInTheWay reports whether the tail must be removed, because the next stream or a partial receive
// is based on the snapshot below it.
func (s *state) tailInTheWay() bool {
	return !s.pulling && !s.overTail() && s.onlyTailAfter(cmp.Or(s.f.base, s.tail.above))
}

// busyTries is the number of attempts to destroy a snapshot that is in use.
const busyTries = 6

// clearTail destroys the tail's snapshots, newest first, and stops at one that is held, cloned or in
// use.
func (w *Worker) clearTail(ctx context.Context) error {
	t, base := &w.s.tail, cmp.Or(w.s.f.base, w.s.tail.above)
	for _, v := range slices.Backward(w.s.f.versions.After(base)) {
		if v.UserRefs > 0 { // a released build held such snapshots as received; a failed release shows as ErrHeld
			_ = w.cfg.Engine.Release(ctx, naming.HoldLast+w.cfg.ReplicaID, v.FullName())
		}
		err := zfs.Ignore(w.destroySnapshot(ctx, retention.InTheWay, v), zfs.ErrNotExist)
		f := w.failures[doClearTail]
		if errors.Is(err, zfs.ErrHeld) || errors.Is(err, zfs.ErrHasClones) || errors.Is(err, zfs.ErrBusy) && f != nil && f.count >= busyTries {
			t.pinned, t.pinnedOn = v.GUID, base
			break
		}
		if err != nil {
			return err
		}
		w.log.Info("removed another tool's empty snapshot, which was in the way", "snapshot", v.FullName())
	}
	t.above, w.s.wantPull = 0, true
	return nil
}

// have returns the GUIDs that a pull request offers to the source as bases, newest first.
func (s *state) have() []zfs.GUID {
	all := s.f.versions.GUIDs()
	if s.overTail() {
		return all[max(0, slices.Index(all, s.tail.pinnedOn)):]
	}
	return all
}

// errOvertaken means that a receive failed because another tool took a snapshot of the secondary
// meanwhile.
var errOvertaken = errors.New("another tool has taken a snapshot of the copy meanwhile")
