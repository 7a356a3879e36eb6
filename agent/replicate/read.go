package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// renewFacts reads the facts that may have changed. Unless they are stale, that is only the dataset, as long as it is the
// same one with the same newest snapshot.
func (w *Worker) renewFacts(ctx context.Context) (facts, error) {
	f := w.s.f
	if w.stale || f.ds == nil || f.astray {
		return w.readFacts(ctx, w.l)
	}
	d, err := w.readOwnDataset(ctx)
	if err != nil || d.GUID != f.ds.GUID || d.Mounted != f.ds.Mounted || d.ResumeToken != f.ds.ResumeToken || inventory.MarksOf(d) != f.marks ||
		!d.Mounted && len(zfs.MountedAt(d.Name)) > 0 {
		return w.readFacts(ctx, w.l)
	}
	if f.ds = &d; d.Newest == "" || d.Newest != f.versions.Newest().Name { // zfs-fuse does not name it
		f.versions, err = w.catalog.Read(ctx, w.cfg.Engine, d.Name)
	}
	if w.stale = err != nil; err == nil {
		f.readBoundaries(f)
	}
	return f, err
}

// readFacts reads all facts about the replica from the storage.
func (w *Worker) readFacts(ctx context.Context, l layout) (facts, error) {
	var f facts
	var err error
	w.marked = 0
	if err = w.readDataset(ctx, l, &f); err != nil {
		return f, err
	}
	if f.ds != nil {
		w.seek = w.seek || !w.s.inPlace() || inventory.MarksOf(*f.ds).Replica == l.replica
		f.astray = w.s.inPlace() && !f.ds.Mounted && len(zfs.MountedAt(f.ds.Name)) > 0
		f.marks = inventory.MarksOf(*f.ds)
		w.size.since, w.size.at = 0, time.Now()
		if f.versions, err = w.catalog.Read(ctx, w.cfg.Engine, l.dataset()); err != nil && (w.s.marked(f.marks) || !errors.Is(err, zfs.ErrNotExist)) {
			return f, err
		}
		f.readBoundaries(w.s.f)
		f.base = w.tokenBase(ctx, f.ds.ResumeToken)
	}
	if err := w.readPoolKey(ctx, &f); err != nil {
		return f, err
	}
	if err := w.readStaging(ctx, l, &f); err != nil {
		return f, err
	}
	if err := w.readFormer(ctx, &f); err != nil {
		return f, err
	}
	return f, w.readAsides(ctx, l, &f)
}

// readDataset sets f.ds to the dataset under the replica's name, and f.away if the replica has another
// name now.
func (w *Worker) readDataset(ctx context.Context, l layout, f *facts) (err error) {
	switch f.ds, err = w.dataset(ctx, l.dataset()); {
	case err != nil:
		f.ds, err = w.readUnmeasured(ctx, l, err)
	case f.ds == nil:
		err = w.confirmMissing(ctx, l, f)
	case w.s.adoptionPending(*f.ds):
		f.ds = nil
	case w.s.inPlace() && !w.s.marked(inventory.MarksOf(*f.ds)):
		// Two members may have swapped their names, and an earlier search may have missed the dataset while it was renamed.
		w.seek = w.seek || w.s.a.GetEstablished() && inventory.MarksOf(*f.ds).Replica != ""
		if err = w.findRenamed(ctx, l, f); f.away != "" {
			f.ds = nil
		}
	}
	return err
}

func (w *Worker) listVersions(ctx context.Context) error {
	list, err := w.catalog.Read(ctx, w.cfg.Engine, w.l.dataset())
	if err == nil {
		w.s.f.versions = list
	}
	return err
}

// askCatalog updates the facts' versions from the catalog, which the cadence and retention also fill.
// If the newest snapshot has vanished, it marks the facts as stale instead, because the dataset or its
// pool may be gone too.
func (w *Worker) askCatalog() {
	if w.s.f.ds == nil || w.stale {
		return
	}
	list, head := w.catalog.Versions(), w.s.f.versions.Newest().GUID
	if _, there := list.Find(head); head != 0 && !there {
		w.stale = true
		return
	}
	w.s.f.versions = list
}

// tokenBase returns the base snapshot of the partial receive that a resume token describes. It
// returns 0 for an undecodable token, which the source will reject.
func (w *Worker) tokenBase(ctx context.Context, token string) zfs.GUID {
	if token == "" {
		return 0
	}
	info, err := w.cfg.Engine.DecodeToken(ctx, token)
	if err != nil {
		return 0
	}
	return info.FromGUID
}

// confirmMissing double-checks a dataset that was not found. It fails if the pool is not imported,
// because the dataset must then be neither recreated nor reported as removed.
func (w *Worker) confirmMissing(ctx context.Context, l layout, f *facts) (err error) {
	// Probe with Versions, because Dataset would add up the space of the whole pool.
	_, err = w.cfg.Engine.Versions(ctx, l.pool)
	if errors.Is(err, zfs.ErrNotExist) {
		err = &zfs.Error{Op: "get", Object: l.pool, Class: zfs.ErrPoolUnavailable, Text: "the pool is not imported"}
	}
	searches := w.seek
	if err == nil {
		err = w.findRenamed(ctx, l, f)
	}
	if err != nil || f.away != "" {
		return err
	}
	// Meanwhile the pool may have been imported, or the dataset renamed back.
	if f.ds, err = w.dataset(ctx, l.dataset()); f.ds != nil && w.s.adoptionPending(*f.ds) {
		f.ds = nil
	}
	if f.ds == nil && err == nil {
		if f.missed = w.s.f.missed; searches {
			f.missed++
		}
	}
	return err
}

// renamedAway is the error of a replica whose dataset was renamed outside tarn. The replica is neither
// recreated nor continued until an operator acts.
type renamedAway struct{ now, name string }

// Error implements error.
func (r renamedAway) Error() string {
	if strings.Contains(r.now, "/"+inventory.DivergentDir+"/") {
		return "the replica's dataset was put aside with its parent, as " + r.now + ", and waits until the parent has been copied anew"
	}
	return fmt.Sprintf("the replica's dataset was renamed to %s: rename it back with `zfs rename %s %s`, "+
		"or, to go on without it, remove tarn's property with `zfs inherit %s %s`", r.now, r.now, r.name, naming.MarkReplica, r.now)
}

// findRenamed searches the pool for a dataset with this replica's marks under another name, and sets
// f.away to that name. It searches only if the dataset existed before: once, and then again as long as
// the search succeeds.
func (w *Worker) findRenamed(ctx context.Context, l layout, f *facts) error {
	if !w.seek || w.s.a.GetRole() == tarnv1.Role_ROLE_DELETING && !w.s.inTree() {
		return nil
	}
	seen, err := w.cfg.Inventory.Whole(ctx)
	if err != nil {
		return fmt.Errorf("look for a renamed dataset: %w", err)
	}
	list := seen.All
	i := slices.IndexFunc(list, func(d zfs.Dataset) bool { return isRenamed(d, l) })
	if w.seek = i >= 0; w.seek {
		f.away, f.awayPath = list[i].Name, list[i].Mountpoint
	}
	return nil
}

// isRenamed reports whether d is the replica's dataset under another name. Staging datasets and
// divergent copies have the same marks, but do not count. A member that was put aside with its parent does.
func isRenamed(d zfs.Dataset, l layout) bool {
	m := inventory.MarksOf(d)
	dir := path.Dir(d.Name)
	return d.Name != l.dataset() && m.Replica == l.replica && m.Share == l.share && m.Role != inventory.RoleDivergent && m.Role != "" &&
		dir != l.divergents() && !strings.HasPrefix(dir+"/", path.Dir(l.staging())+"/")
}

// lacksParent asks for one property only. The embedded storage adds up all members of a tree to describe its root.
func (w *Worker) lacksParent(ctx context.Context, name string) (bool, error) {
	_, err := w.cfg.Engine.Get(ctx, path.Dir(name), zfs.PropCanMount)
	if errors.Is(err, zfs.ErrNotExist) {
		return true, nil
	}
	return false, err
}

func (w *Worker) dataset(ctx context.Context, name string) (*zfs.Dataset, error) {
	d, err := w.cfg.Engine.Dataset(ctx, name)
	if errors.Is(err, zfs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look at dataset: %w", err)
	}
	return &d, nil
}

// readUnmeasured is the fallback when reading the dataset failed with the error why, for example because a
// full pool kept the engine from measuring the bytes written. If the role does not depend on that
// number, it returns the dataset without it: an owner must keep serving, and a secondary's retention
// or removal may free the space. Otherwise it returns why.
func (w *Worker) readUnmeasured(ctx context.Context, l layout, why error) (*zfs.Dataset, error) {
	list, err := w.cfg.Engine.Datasets(ctx, l.dataset())
	if err != nil {
		return nil, why
	}
	for _, d := range list {
		if d.Name == l.dataset() && d.Written < 0 && ignoresWrites(w.s.a.GetRole(), inventory.MarksOf(d).Role) {
			w.log.Warn("files could not be measured", "dataset", d.Name, "err", why)
			return &d, nil
		}
	}
	return nil, why
}

// ignoresWrites reports whether no decision depends on the bytes written, for a replica that is
// assigned the role as and whose dataset is marked with role.
func ignoresWrites(as tarnv1.Role, role string) bool {
	switch as {
	case tarnv1.Role_ROLE_ACTIVE:
		return role == inventory.RolePrimary
	case tarnv1.Role_ROLE_SECONDARY:
		return role == inventory.RoleReplica
	}
	return as == tarnv1.Role_ROLE_DELETING
}

func (w *Worker) readStaging(ctx context.Context, l layout, f *facts) error {
	var err error
	if f.staging, err = w.dataset(ctx, l.staging()); err != nil || f.staging == nil || f.staging.ResumeToken != "" {
		return err
	}
	list, err := w.cfg.Engine.Versions(ctx, l.staging())
	if err != nil {
		return fmt.Errorf("list staging: %w", err)
	}
	for _, v := range list {
		if v.Kind == zfs.KindSnapshot {
			f.arrived = v.GUID
		}
	}
	return nil
}

func (w *Worker) readAsides(ctx context.Context, l layout, f *facts) error {
	list, err := w.cfg.Engine.Datasets(ctx, l.divergents())
	if errors.Is(err, zfs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list divergent copies: %w", err)
	}
	for _, d := range list {
		m := inventory.MarksOf(d)
		if above := path.Dir(d.Name); path.Dir(above) == l.divergents() && strings.HasPrefix(path.Base(above), l.replica+"-") {
			f.carrier = above
		}
		if w.s.isFormerRoot(d) {
			f.formerRoot = d.Name
		}
		if !strings.HasPrefix(path.Base(d.Name), l.replica+"-") || m.Replica != l.replica {
			continue
		}
		if m.Role == inventory.RoleDivergent {
			f.asides = append(f.asides, d)
		} else {
			f.moved = &d
		}
	}
	return nil
}

// needsFormer reports whether the facts must include the dataset under the ManagedFrom name, because
// an adoption is pending or the dataset is being given back.
func (s *state) needsFormer(ds *zfs.Dataset) bool {
	if s.a.GetManagedFrom() == "" {
		return false
	}
	if s.a.GetRole() == tarnv1.Role_ROLE_RELEASING {
		return !s.inPlace()
	}
	return ds == nil && !s.a.GetEstablished()
}

// readFormer reads the dataset under the ManagedFrom name into f: the one to adopt, or the one that
// occupies the name to which this replica is given back.
func (w *Worker) readFormer(ctx context.Context, f *facts) (err error) {
	from := cmp.Or(w.l.place, w.s.a.GetManagedFrom())
	if !w.s.needsFormer(f.ds) || zfs.ValidateDataset(from) != nil {
		return nil
	}
	if strings.Contains(from, "/") {
		if f.orphan, err = w.lacksParent(ctx, from); err != nil {
			return err
		}
	}
	f.former, err = adoption.Look(ctx, w.cfg.Engine, w.l.root(), from, w.cfg.Assigned)
	return err
}
