package replicate

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Another snapshot tool may run on a copy's host. Nobody writes to a copy, so the tool's snapshots hold
// nothing that the share lacks. They are ignored, and removed when a stream has to go on below them.

// tail is the run of such snapshots at the end of a dataset's history.
type tail struct {
	// newest is the snapshot that was examined, and head the newest one that is no part of the tail.
	newest zfs.GUID
	head   zfs.GUID
	// shared is the newest snapshot that the source is known to have. The tail begins after it.
	shared zfs.GUID
	// above is the snapshot after which the tail is in the way; 0 if it is not.
	above zfs.GUID
	// pinned is the newest snapshot if it cannot be removed, and stands on the snapshot pinnedOn. The
	// kernel's ZFS receives over it, unless the stream is raw.
	pinned, pinnedOn zfs.GUID
	// empty remembers the snapshots in which nothing was written.
	empty map[zfs.GUID]bool
}

// head is the newest snapshot that is not another tool's empty one.
func (s *state) head() zfs.Version {
	newest := s.f.versions.Newest()
	if head, ok := s.f.versions.Find(s.tail.head); ok && s.tail.newest == newest.GUID && s.a.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return head
	}
	return newest
}

// mayBeTail reports a foreign newest snapshot of which it is not known whether it is a tail.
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
	return base != 0 && len(after) > 0 && !slices.ContainsFunc(after, func(v zfs.Version) bool { return !s.tail.empty[v.GUID] })
}

// overTail reports that the next stream is received over a tail that cannot be removed.
func (s *state) overTail() bool {
	return s.tail.pinned != 0 && s.tail.pinned == s.f.versions.Newest().GUID
}

// tailInTheWay reports that the source, or half a stream, goes on below the tail.
func (s *state) tailInTheWay() bool {
	return !s.pulling && !s.overTail() && s.onlyTailAfter(cmp.Or(s.f.base, s.tail.above))
}

// busyTries is how often the removal of a snapshot that is in use is tried.
const busyTries = 6

// clearTail removes the tail from the newest snapshot on, up to one that is held, cloned or in use.
func (w *Worker) clearTail(ctx context.Context) error {
	t, base := &w.s.tail, cmp.Or(w.s.f.base, w.s.tail.above)
	for _, v := range slices.Backward(w.s.f.versions.After(base)) {
		if v.UserRefs > 0 { // a released build took the tail for received; if this fails, the snapshot counts as held
			_ = w.cfg.Engine.Release(ctx, naming.HoldLast+w.cfg.ReplicaID, v.FullName())
		}
		err := ignore(w.cfg.Engine.DestroySnapshots(ctx, v.Dataset, v.Name), zfs.ErrNotExist)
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

// have lists the snapshots that the source is told of, newest first.
func (s *state) have() []zfs.GUID {
	all := s.f.versions.GUIDs()
	if s.overTail() {
		return all[max(0, slices.Index(all, s.tail.pinnedOn)):]
	}
	return all
}

// errOvertaken says that another tool took a snapshot of the copy that the stream did not expect.
var errOvertaken = errors.New("another tool has taken a snapshot of the copy meanwhile")
