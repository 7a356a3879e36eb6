package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// destroySnapshot destroys a snapshot of the replica's dataset.
func (w *Worker) destroySnapshot(ctx context.Context, why retention.Reason, v zfs.Version) error {
	return w.s.guard().Destroy(ctx, w.cfg.Engine, why, v.Dataset, v)
}

// retire removes the users' snapshots that the assignment lists as removed. A snapshot that replicas
// may still need as a base is renamed instead, which keeps its GUID; retention destroys it later.
func (w *Worker) retire(ctx context.Context) error {
	if err := w.listVersions(ctx); err != nil {
		return err
	}
	protected, newest := retention.Protected(w.s.a), w.s.f.versions.Newest().GUID
	var errs []error
	for _, r := range w.s.a.GetRemovedSnapshots() {
		v, ok := w.s.f.versions.Named(naming.UserPrefix + r.GetSnapshotId())
		if !ok || keepsName(r) {
			continue
		}
		if r.GetRelease() {
			errs = append(errs, w.releaseSnapshot(ctx, v, r))
			continue
		}
		base := w.s.a.GetMirror() == nil && (v.GUID == newest || w.s.mayBePeersHead(v)) || v.UserRefs > 0 || protected[v.GUID]
		errs = append(errs, w.retireOne(ctx, v, r.GetSnapshotId(), base))
	}
	return errors.Join(errs...)
}

func (w *Worker) retireOne(ctx context.Context, v zfs.Version, id string, base bool) error {
	err := error(zfs.ErrHeld)
	if !base {
		err = zfs.Ignore(w.destroySnapshot(ctx, retention.SnapshotDeleted, v), zfs.ErrNotExist)
	}
	// If a clone, a hold or the guard keeps the snapshot, rename it: for its user it is then deleted.
	if err != nil {
		err = w.renameSnapshot(ctx, v.Name, naming.RetiredPrefix+id)
	}
	if err != nil {
		w.errorsOf[id] = err.Error()
		return err
	}
	delete(w.errorsOf, id)
	return nil
}

// releaseSnapshot renames a user's snapshot back to the name that it had before its adoption.
func (w *Worker) releaseSnapshot(ctx context.Context, v zfs.Version, x *tarnv1.WantedSnapshot) error {
	id := x.GetSnapshotId()
	if err := w.renameSnapshot(ctx, v.Name, x.GetManagedFrom()); err != nil {
		w.errorsOf[id] = err.Error()
		return err
	}
	delete(w.errorsOf, id)
	return nil
}

// dropSnapshots removes all snapshots of a dataset that is to be destroyed.
func (w *Worker) dropSnapshots(ctx context.Context, d zfs.Dataset) error {
	dataset := d.Name
	versions, err := w.cfg.Engine.Versions(ctx, dataset)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if err := inventory.CheckNotTaken(d, versions); err != nil {
		return err
	}
	cloned, guard := false, retention.Guard{Taken: inventory.TakenUpTo(d, versions)}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			continue
		}
		if err := w.untie(ctx, v); err != nil {
			return err
		}
		err := guard.Destroy(ctx, w.cfg.Engine, retention.DatasetDeleted, dataset, v)
		if errors.Is(err, zfs.ErrHasClones) {
			cloned = true
			continue
		}
		if err != nil {
			return w.nameHolders(ctx, v, err)
		}
	}
	if cloned {
		return w.yield(ctx, dataset)
	}
	return nil
}

// yield promotes a tarn dataset that is a clone of one of dataset's snapshots, because shares created
// from a snapshot and divergent copies must outlive dataset. If only foreign clones exist, it returns
// an error that names one.
func (w *Worker) yield(ctx context.Context, dataset string) error {
	list, err := w.cfg.Engine.Datasets(ctx, w.l.pool)
	if err != nil {
		return fmt.Errorf("list clones: %w", err)
	}
	e := &zfs.Error{Op: "destroy", Object: dataset, Class: zfs.ErrHasClones, Next: "zfs get -r origin " + w.l.pool + " tells which datasets are clones of it"}
	for _, d := range list {
		switch {
		case !strings.HasPrefix(d.Origin, dataset+"@"):
		case strings.HasPrefix(d.Name, w.l.root()+"/") || inventory.PlacedBy(d, w.l.root()) != "":
			origin := list[max(0, slices.IndexFunc(list, func(o zfs.Dataset) bool { return o.Name == dataset }))]
			if err := inventory.CheckYield(origin, d); err != nil {
				return err
			}
			return w.yieldTo(ctx, d, dataset)
		default:
			e.Text = fmt.Sprintf("somebody made the clone %s of %s", d.Name, d.Origin)
			e.Next = fmt.Sprintf("`zfs promote %s` if it is to stay, else `zfs destroy %s`", display.ShellWord(d.Name), display.ShellWord(d.Name))
		}
	}
	return e
}

// yieldTo promotes a clone, which moves its origin and all older snapshots to it. Unless the clone is
// a divergent copy, users' snapshots are renamed first, because they do not belong to the clone's
// share.
func (w *Worker) yieldTo(ctx context.Context, clone zfs.Dataset, dataset string) error {
	if inventory.MarksOf(clone).Role != inventory.RoleDivergent {
		left, err := w.cfg.Engine.Versions(ctx, dataset)
		if err != nil {
			return fmt.Errorf("list snapshots: %w", err)
		}
		for _, v := range left {
			id, users := strings.CutPrefix(v.Name, naming.UserPrefix)
			if !users || v.Kind != zfs.KindSnapshot {
				continue
			}
			if err := w.cfg.Engine.RenameSnapshot(ctx, dataset, v.Name, naming.RetiredPrefix+id); err != nil {
				return fmt.Errorf("rename snapshot of clones: %w", err)
			}
		}
	}
	if err := w.cfg.Engine.Promote(ctx, clone.Name); err != nil {
		return fmt.Errorf("promote clone: %w", err)
	}
	return nil
}

func (w *Worker) dropStaging(ctx context.Context) error {
	if err := w.dropSnapshots(ctx, *w.s.f.staging); err != nil {
		return err
	}
	return w.cfg.Engine.Destroy(ctx, w.l.staging())
}
