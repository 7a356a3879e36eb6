package replicate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// retire removes users' snapshots. One that replicas may still need as a base
// keeps its GUID under a replication snapshot's name; retention removes it later.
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
		base := v.GUID == newest || v.UserRefs > 0 || protected[v.GUID]
		errs = append(errs, w.retireOne(ctx, v, r.GetSnapshotId(), base))
	}
	return errors.Join(errs...)
}

func (w *Worker) retireOne(ctx context.Context, v zfs.Version, id string, base bool) error {
	err := error(zfs.ErrHeld)
	if !base {
		err = ignore(w.cfg.Engine.DestroySnapshots(ctx, v.Dataset, v.Name), zfs.ErrNotExist)
	}
	// Whatever keeps it, a clone or a hold: its user has no more to do with it.
	if err != nil {
		err = w.cfg.Engine.RenameSnapshot(ctx, v.Dataset, v.Name, naming.RetiredPrefix+id)
	}
	if err != nil {
		w.errorsOf[id] = err.Error()
		return err
	}
	delete(w.errorsOf, id)
	return nil
}

// releaseSnapshot gives a user's snapshot the name back that it had, if it had one.
func (w *Worker) releaseSnapshot(ctx context.Context, v zfs.Version, x *tarnv1.WantedSnapshot) error {
	id := x.GetSnapshotId()
	if err := w.cfg.Engine.RenameSnapshot(ctx, v.Dataset, v.Name, x.GetManagedFrom()); err != nil {
		w.errorsOf[id] = err.Error()
		return err
	}
	delete(w.errorsOf, id)
	return nil
}

// dropSnapshots removes all snapshots of a dataset that is to be destroyed.
func (w *Worker) dropSnapshots(ctx context.Context, dataset string) error {
	versions, err := w.cfg.Engine.Versions(ctx, dataset)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	cloned := false
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			continue
		}
		if err := w.releaseAll(ctx, v); err != nil {
			return err
		}
		err := w.cfg.Engine.DestroySnapshots(ctx, dataset, v.Name)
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

// yield hands snapshots that others are clones of to the newest such clone: a share
// made from this one's snapshot, or data put aside, outlive this dataset.
func (w *Worker) yield(ctx context.Context, dataset string) error {
	list, err := w.cfg.Engine.Datasets(ctx, w.l.pool)
	if err != nil {
		return fmt.Errorf("list clones: %w", err)
	}
	e := &zfs.Error{Op: "destroy", Object: dataset, Class: zfs.ErrHasClones, Next: "zfs get -r origin " + w.l.pool + " tells which datasets are clones of it"}
	for _, d := range list {
		switch {
		case !strings.HasPrefix(d.Origin, dataset+"@"):
		case strings.HasPrefix(d.Name, w.l.root()+"/"):
			return w.yieldTo(ctx, d, dataset)
		default:
			e.Text = fmt.Sprintf("somebody made the clone %s of %s", d.Name, d.Origin)
			e.Next = fmt.Sprintf("`zfs promote %s` if it is to stay, else `zfs destroy %s`", word(d.Name), word(d.Name))
		}
	}
	return e
}

// yieldTo makes a clone the owner of its origin, and with it of all that is left before
// that. In another share those are no user's snapshots, and are renamed before.
func (w *Worker) yieldTo(ctx context.Context, clone zfs.Dataset, dataset string) error {
	if marksOf(clone).role != roleDivergent {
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
	if err := w.dropSnapshots(ctx, w.l.staging()); err != nil {
		return err
	}
	return w.cfg.Engine.Destroy(ctx, w.l.staging())
}
