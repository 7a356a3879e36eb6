package replicate

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strings"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// A pool that was recovered from its backup has a new root, and the old one as the member naming.FormerRoot. Its old copy
// is given the same shape, so that nothing is sent again: the copy's root is put aside, and that member takes it over.

// replacesRoot reports whether the dataset to adopt is the copy of the former root.
func (s *state) replacesRoot() bool { return s.unrelated && s.terms().MayReplace(s.f.former) }

// isFormerRoot reports whether this replica is to go on from aside, a dataset that was put aside.
func (s *state) isFormerRoot(aside zfs.Dataset) bool {
	name := s.a.GetMemberName()
	return s.isMemberCopy() && !s.a.GetEstablished() && strings.HasPrefix(name, naming.FormerRoot) && !strings.Contains(name, "/") &&
		strings.HasPrefix(path.Base(aside.Name), s.a.GetGroupReplicaId()+"-") && aside.Local(naming.MarkBase) == "0" && inventory.IsPoolCopy(aside)
}

// takeFormerRoot gives that dataset the replica's name, without an owner. An ordinary adoption follows.
func (w *Worker) takeFormerRoot(ctx context.Context) error {
	e, name := w.cfg.Engine, w.s.f.formerRoot
	versions, err := e.Versions(ctx, name)
	tree, unlisted := e.Datasets(ctx, name)
	if err = cmp.Or(err, unlisted); err != nil {
		return err
	}
	if len(tree) > 1 {
		return fmt.Errorf("%w: it waits until the new root has taken %s back", datasethome.ErrWaits, tree[1].Name)
	}
	if err := zfs.Ignore(e.Release(ctx, naming.HoldDivergent, zfs.History(versions).Newest().FullName()), zfs.ErrNotExist); err != nil {
		return err
	}
	for _, mark := range []string{naming.MarkReplica, naming.MarkRole, naming.MarkSince, naming.MarkFormer, naming.MarkReason} {
		if err := e.Inherit(ctx, name, mark); err != nil {
			return err
		}
	}
	return w.home().Install(ctx, name)
}
