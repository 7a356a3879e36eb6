package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// comparePatience is the timeout of a request to the source that blocks the worker's loop.
const comparePatience = 2 * time.Minute

// compareFormer asks the source whether it can send increments on top of the dataset that is to be
// adopted. It runs before the dataset is changed, because the user adopts a copy to avoid a full send.
func (w *Worker) compareFormer(ctx context.Context) error {
	versions, err := w.cfg.Engine.Versions(ctx, w.s.f.former.Name)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	have := zfs.History(versions).GUIDs()
	if len(have) == 0 {
		w.s.unrelated = true
		return nil
	}
	common, err := w.commonWithSource(ctx, stream.Request{Have: have})
	if err == nil {
		w.s.compared, w.s.unrelated = w.s.compared || common != 0, common == 0
	}
	return err
}

// recordFormer stores the dataset's name and properties in its marks, and then marks it with this share and
// replica. It is the first change that an adoption makes.
func (w *Worker) recordFormer(ctx context.Context) error {
	d := w.s.f.former.Dataset
	before, err := datasethome.ReadOriginal(ctx, w.cfg.Engine, d)
	if err != nil {
		return err
	}
	if inventory.WasFenced(d) {
		before.Mounted = true
		delete(before.Props, zfs.PropReadOnly)
	}
	if d.Local(naming.MarkDeferred) != "" {
		delete(before.Props, zfs.PropCanMount)
	}
	if earlier, err := datasethome.OriginalOf(d); err == nil && d.Local(naming.MarkWas) != "" && w.s.inPlace() {
		before = earlier
	} else if w.s.terms().IsOrphan(w.s.f.former) && !w.s.inPlace() && before.Props[zfs.PropMountpoint] == "" {
		before.Path = "" // an orphan's default path is named after a replica that no longer exists
	}
	err = w.cfg.Engine.Set(ctx, d.Name, map[string]string{naming.MarkFrom: d.Name, naming.MarkWas: before.String()})
	if err != nil {
		return fmt.Errorf("record what the dataset is like: %w", err)
	}
	// With an orphan's tarn:place, the new marks would complete the adoption. Its id goes first, because
	// that is an obstacle without tarn:place.
	for _, mark := range []string{naming.MarkReplica, naming.MarkPlace} {
		if d.Local(naming.MarkPlace) == "" {
			break
		}
		if err := w.cfg.Engine.Inherit(ctx, d.Name, mark); err != nil {
			return fmt.Errorf("remove property: %w", err)
		}
	}
	own := map[string]string{naming.MarkShare: w.cfg.ShareID, naming.MarkReplica: w.cfg.ReplicaID}
	if err := w.addEarlier(ctx, d.Name, own); err != nil {
		return err
	}
	return w.cfg.Engine.Set(ctx, d.Name, own)
}

// addEarlier adds naming.MarkEarlier to the marks of a dataset that is being adopted, if its snapshots have to stay.
func (w *Worker) addEarlier(ctx context.Context, dataset string, marks map[string]string) error {
	if !w.s.a.GetKeepsEarlier() {
		return nil
	}
	versions, err := w.cfg.Engine.Versions(ctx, dataset)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	marks[naming.MarkEarlier] = inventory.Boundaries{Versions: versions}.Name(zfs.History(versions).Newest().CreateTXG)
	return nil
}

// adoptDataset completes an adoption. The dataset is unmounted, unless it is an active replica in place.
func (w *Worker) adoptDataset(ctx context.Context) error {
	d, role := w.s.f.former.Dataset, inventory.RolePrimary
	if w.s.following() {
		role = inventory.RoleReplica
	}
	marks := w.s.withStays(w.newMarks(role).Properties(), d)
	if w.s.replacesRoot() {
		marks[naming.MarkOp] = inventory.RebasePrefix + "0"
	}
	if w.s.kind() != "" { // it has no record
		if err := w.addEarlier(ctx, d.Name, marks); err != nil {
			return err
		}
	}
	if err := w.home().Adopt(ctx, d, marks, role == inventory.RolePrimary); err != nil {
		return err
	}
	w.s.released = w.s.formerFree
	w.log.Info("dataset adopted", "from", d.Name, "dataset", w.l.dataset())
	return nil
}

// adoptSnapshots renames existing snapshots of the dataset to the names of users' snapshots, as the
// assignment requests. Their GUIDs do not change.
func (w *Worker) adoptSnapshots(ctx context.Context) error {
	var errs []error
	for _, x := range w.s.a.GetSnapshots() {
		id := x.GetSnapshotId()
		if _, taken := w.s.f.versions.Named(naming.UserPrefix + id); !w.s.adopts(x) || taken {
			continue
		}
		err := w.renameSnapshot(ctx, x.GetManagedFrom(), naming.UserPrefix+id)
		if err != nil {
			w.errorsOf[id] = err.Error()
			errs = append(errs, fmt.Errorf("adopt snapshot %s: %w", x.GetManagedFrom(), err))
			continue
		}
		delete(w.errorsOf, id)
	}
	return errors.Join(errs...)
}

// dropHoldsAndSnapshots removes tarn's holds, bookmarks and replication snapshots from a dataset that is being given
// back. It keeps the snapshots that the retention policy keeps. It also keeps, without holds, the
// newest snapshot and those that replicas acknowledged last, so that another replication tool can use
// them as a base.
func (w *Worker) dropHoldsAndSnapshots(ctx context.Context) error {
	if err := w.listVersions(ctx); err != nil {
		return err
	}
	if changed, err := w.settleSteps(ctx); err != nil {
		return err
	} else if changed {
		if err := w.listVersions(ctx); err != nil {
			return err
		}
	}
	w.report() // the pruner reads the dataset's marks from the view
	staying := w.pruner.History(w.s.a, w.s.f.versions)
	staying[w.s.f.versions.Newest().GUID] = true
	for _, v := range w.s.f.versions {
		isCursor := w.s.inPlace() && naming.CursorOwner(v) != ""
		staying[v.GUID] = staying[v.GUID] || isCursor || w.s.hasLostPolicy()
	}
	var err error
	for _, v := range w.s.f.versions {
		if staying[v.GUID] || v.Kind != zfs.KindSnapshot {
			err = errors.Join(err, w.untie(ctx, v))
		} else {
			err = errors.Join(err, w.releaseAndPrune(ctx, v))
		}
	}
	w.s.untied = err == nil
	return err
}

// hasLostPolicy reports whether the assignment is a bare order to remove a replica, which says nothing about its history.
func (s *state) hasLostPolicy() bool {
	return s.a.GetRole() == tarnv1.Role_ROLE_DELETING && s.a.GetKeep() == nil
}

func (w *Worker) untie(ctx context.Context, v zfs.Version) error {
	return datasethome.Untie(ctx, w.cfg.Engine, v, w.cfg.ReplicaID, peerReplicas(w.s.a)...)
}

// giveBack turns the replica's dataset, or the one whose adoption did not end, into a plain dataset.
func (w *Worker) giveBack(ctx context.Context) error {
	d, name := w.s.placed(), w.s.nameAfterRelease()
	if w.s.f.ds != nil && !w.s.marked(w.s.f.marks) {
		d = w.s.f.former.Dataset
	}
	if w.s.a.GetStaysUnexported() {
		if err := datasethome.ForgetExports(ctx, w.cfg.Engine, d); err != nil {
			return err
		}
	}
	d, err := w.home().GiveBack(ctx, d, cmp.Or(name, d.Name))
	if err == nil && datasethome.WasMounted(d) {
		err = w.home().Mount(ctx, d.Name)
	}
	if err == nil {
		d, err = w.leaveSettings(ctx, d)
	}
	if err != nil {
		return err
	}
	w.log.Info("dataset given back", "dataset", d.Name)
	return datasethome.Unmark(ctx, w.cfg.Engine, d)
}

func (w *Worker) releaseAndPrune(ctx context.Context, v zfs.Version) error {
	held, err := retention.HoldsOn(ctx, w.cfg.Engine, v)
	if err != nil {
		return err
	}
	if err := w.untie(ctx, v); err != nil {
		return err
	}
	acknowledged := slices.ContainsFunc(held, func(h zfs.Hold) bool { return strings.HasPrefix(h.Tag, naming.HoldStep) })
	if acknowledged || !naming.IsReplication(v.Name) {
		return nil
	}
	err = w.destroySnapshot(ctx, retention.GivenBack, v)
	if errors.Is(err, zfs.ErrHeld) || errors.Is(err, zfs.ErrHasClones) || errors.Is(err, zfs.ErrBusy) {
		w.log.Warn("a replication snapshot stays: somebody needs it", "snapshot", v.FullName(), "err", err)
		return nil
	}
	return zfs.Ignore(err, zfs.ErrNotExist)
}
