package replicate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// unsent reports whether a replica that is being deleted may have data that no other replica has, because it was active
// in another epoch and has not followed its successor. The datasets above such a member stay with it.
func (s *state) unsent() bool {
	switch {
	case !s.a.GetKeepUnsent():
		return false
	case s.orphanBelow:
		return true
	case s.f.marks.Role == inventory.RolePrimary:
		return s.f.marks.Epoch != s.a.GetEpoch() || s.hasAnotherOwner()
	}
	// A former owner is marked as a copy before it has reached its source.
	last := s.lastUnreceived()
	return strings.HasPrefix(last.Name, naming.DivergentPrefix) || last.GUID != 0 && s.mayBeUnsent(last)
}

// hasAnotherOwner reports whether the present epoch is known to be another replica's. After opposite takeovers, this
// replica may have owned a voided one of the same number.
func (s *state) hasAnotherOwner() bool {
	lineage := s.a.GetLineage()
	return len(lineage) > 0 && lineage[len(lineage)-1].GetOwnerReplicaId() != s.a.GetReplicaId()
}

// staysWithParent reports whether a member that is deleted with its tree lies in the divergent copy of its parent.
func (s *state) staysWithParent() bool {
	return s.a.GetKeepUnsent() && !s.a.GetSetAside() && strings.HasPrefix(s.f.away, s.l.divergents()+"/")
}

// lastUnreceived returns the newest snapshot from before the dataset became a copy. It returns no snapshot if the
// dataset has received one of tarn's since.
func (s *state) lastUnreceived() zfs.Version {
	for _, v := range slices.Backward(s.f.versions.Snapshots()) {
		if !s.f.received.Has(v.CreateTXG) {
			return v
		}
		if !naming.IsForeign(v.Name) {
			break
		}
	}
	return zfs.Version{}
}

// mayBeUnsent reports whether a snapshot that the dataset has not received may be on no other replica. The base of an epoch
// is on its owner. The lineage need not name this replica: a takeover or a restore can have voided its epoch.
func (s *state) mayBeUnsent(last zfs.Version) bool {
	lineage := s.a.GetLineage()
	switch {
	case len(lineage) == 0: // the whole share was deleted
	case s.a.GetRemovalCheck() != nil: // the leader compares the snapshots
	case s.f.marks.Role == inventory.RoleReplica && len(s.f.received) == 0: // a copy from before naming.MarkReceived
	default:
		return !slices.ContainsFunc(lineage, func(e *tarnv1.LineageEntry) bool { return zfs.GUID(e.GetBaseGuid()) == last.GUID })
	}
	return false
}

// dropOwnSnapshots destroys the snapshots of a replica that is being deleted, once no member below it can stay.
func (w *Worker) dropOwnSnapshots(ctx context.Context) error {
	if err := w.awaitDeletionsBelow(ctx); err != nil || w.s.orphanBelow {
		return err
	}
	return w.dropSnapshots(ctx, *w.s.f.ds)
}

// awaitDeletionsBelow returns datasethome.ErrWaits while members below the dataset are assigned, and notes those that have stayed.
func (w *Worker) awaitDeletionsBelow(ctx context.Context) error {
	if !w.s.inTree() || !w.s.a.GetKeepUnsent() {
		return nil
	}
	list, err := w.cfg.Engine.Datasets(ctx, w.l.place)
	for _, d := range list {
		switch id := inventory.PlacedBy(d, w.l.root()); {
		case id == "" || id == w.l.replica:
		case w.cfg.Assigned(id) != "":
			return fmt.Errorf("%w: it waits until %s has been deleted", datasethome.ErrWaits, d.Name)
		default:
			w.s.orphanBelow = true
		}
	}
	return err
}
