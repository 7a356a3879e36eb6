package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/zfs"
)

// comparePatience is the timeout of a request to the source that blocks the worker's loop.
const comparePatience = 15 * time.Second

// compareFormer asks the source whether it can send increments on top of the dataset that is to be
// adopted. It runs before the dataset is changed, because the user adopts a copy to avoid a full send.
// The stream that the source starts is closed unread.
func (w *Worker) compareFormer(ctx context.Context) error {
	versions, err := w.cfg.Engine.Versions(ctx, w.s.f.former.ds.Name)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	have := zfs.History(versions).GUIDs()
	if len(have) == 0 {
		w.s.unrelated = true
		return nil
	}
	a := w.s.a
	asked, cancel := context.WithTimeout(ctx, comparePatience)
	defer cancel()
	p, err := w.cfg.Source.Pull(asked, stream.Request{
		Source: a.GetSource(), Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch(), Have: have,
	})
	if err == nil {
		p.Close()
	}
	var d *stream.DivergedError
	switch {
	case errors.Is(err, stream.ErrNoCommon):
		w.s.unrelated = true
	case err == nil, errors.As(err, &d): // snapshots after the common one are put aside later
		w.s.compared, w.s.unrelated = true, false
	case asked.Err() != nil && ctx.Err() == nil:
		return fmt.Errorf("no answer within %s: %w", comparePatience, stream.ErrUnreachable)
	default:
		return err
	}
	return nil
}

// recordFormer stores the dataset's name and properties in its marks, and then marks it with this share and
// replica. It is the first change that an adoption makes.
func (w *Worker) recordFormer(ctx context.Context) error {
	d := w.s.f.former.ds
	before, err := readFormerState(ctx, w.cfg.Engine, d)
	if err != nil {
		return err
	}
	if WasFenced(d) {
		before.mounted = true
		delete(before.props, zfs.PropReadOnly)
	}
	if earlier, err := parseWas(local(d, markWas)); err == nil && local(d, markWas) != "" && w.s.inPlace() {
		before = earlier
	} else if w.s.adoptsOrphan() && !w.s.inPlace() && before.props[zfs.PropMountpoint] == "" {
		before.path = "" // an orphan's default path is named after a replica that no longer exists
	}
	err = w.cfg.Engine.Set(ctx, d.Name, map[string]string{markFrom: d.Name, markWas: before.String()})
	if err != nil {
		return fmt.Errorf("record what the dataset is like: %w", err)
	}
	// With an orphan's tarn:place, the new marks would complete the adoption. Its id goes first, because
	// that is an obstacle without tarn:place.
	for _, mark := range []string{markReplica, markPlace} {
		if local(d, markPlace) == "" {
			break
		}
		if err := w.cfg.Engine.Inherit(ctx, d.Name, mark); err != nil {
			return fmt.Errorf("remove mark: %w", err)
		}
	}
	own := map[string]string{markShare: w.cfg.ShareID, markReplica: w.cfg.ReplicaID}
	if w.s.a.GetKeepsEarlier() {
		versions, err := w.cfg.Engine.Versions(ctx, d.Name)
		if err != nil {
			return fmt.Errorf("list snapshots: %w", err)
		}
		own[markEarlier] = strconv.FormatUint(zfs.History(versions).Newest().CreateTXG, 10)
	}
	return w.cfg.Engine.Set(ctx, d.Name, own)
}

// readFormerState reads the properties and the mount state of a dataset, as they must be restored when it is
// given back.
func readFormerState(ctx context.Context, e Properties, d zfs.Dataset) (was, error) {
	out := was{props: map[string]string{}, mounted: d.Mounted, path: d.Mountpoint}
	native, err := e.Get(ctx, d.Name, managedProps()...)
	if err != nil {
		return out, fmt.Errorf("look at properties: %w", err)
	}
	exports, err := getKnown(ctx, e, d.Name, propShareNFS, propShareSMB)
	if err != nil {
		return out, err
	}
	rights, err := getKnown(ctx, e, d.Name, zfs.PropSetuid, zfs.PropDevices)
	if err != nil {
		return out, err
	}
	out.rights = len(rights) > 0
	for _, group := range []map[string]zfs.Property{native, exports, rights} {
		for name, p := range group {
			if p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived {
				out.props[name] = p.Value
			}
		}
	}
	return out, nil
}

// Former returns the name that a dataset had before its adoption, or "" if it was not adopted. The
// assignments are NAME=VALUE pairs that restore its properties; "inherit" is the value of setuid and
// devices if they were inherited.
func Former(d zfs.Dataset) (name string, assignments []string) {
	before, _ := parseWas(local(d, markWas)) // restoreProps reports a damaged mark
	for prop, value := range before.props {
		if prop != zfs.PropMountpoint || value == d.Mountpoint || !strings.HasPrefix(value, "/") {
			assignments = append(assignments, prop+"="+value)
		}
	}
	for _, prop := range before.inheritedRights() {
		assignments = append(assignments, prop+"=inherit")
	}
	for _, prop := range []string{zfs.PropMountpoint, propShareNFS, propShareSMB} {
		if local(d, markPlace) != "" && local(d, markWas) != "" && before.props[prop] == "" {
			assignments = append(assignments, prop+"=inherit")
		}
	}
	return local(d, markFrom), append(assignments, zfs.PropCanMount+"="+on)
}

// adoptDataset completes an adoption: it gives the unmounted dataset this replica's marks and renames it
// to the replica's name. The dataset stays unmounted and read-only until the normal rules of its role
// change that.
func (w *Worker) adoptDataset(ctx context.Context) error {
	d, role := w.s.f.former.ds, rolePrimary
	if w.s.following() {
		role = roleReplica
	}
	props := restingProps(w.newMarks(role))
	before, err := parseWas(local(d, markWas))
	if err != nil {
		return err
	}
	for _, name := range before.exports() {
		props[name] = off
	}
	if err := w.cfg.Engine.Set(ctx, d.Name, props); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	if _, err = w.cfg.Engine.Dataset(ctx, w.l.root()); errors.Is(err, zfs.ErrNotExist) { // checked first, because the root helper refuses to create an existing one
		err = w.ensureParent(ctx, w.l.root())
	}
	if err != nil {
		return fmt.Errorf("make room: %w", err)
	}
	if err := w.pinInherited(ctx, d.Name, w.l.root()); err != nil {
		return fmt.Errorf("keep inherited properties: %w", err)
	}
	if err := w.cfg.Engine.Rename(ctx, d.Name, w.l.dataset()); err != nil {
		return err
	}
	w.s.released = true // doFree has unmounted it, so no file is open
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
		err := w.cfg.Engine.RenameSnapshot(ctx, w.l.dataset(), x.GetManagedFrom(), naming.UserPrefix+id)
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
		staying[v.GUID] = staying[v.GUID] || w.s.inPlace() && naming.CursorOwner(v) != ""
	}
	for _, v := range w.s.f.versions {
		var err error
		switch {
		case naming.CursorOwner(v) != "":
			err = ignore(w.cfg.Engine.DestroyBookmark(ctx, v.FullName()), zfs.ErrNotExist)
		case v.Kind == zfs.KindSnapshot:
			err = w.releaseAndPrune(ctx, v, staying[v.GUID])
		}
		if err != nil {
			return err
		}
	}
	w.s.untied = true
	return nil
}

func (w *Worker) releaseAndPrune(ctx context.Context, v zfs.Version, stays bool) error {
	held, err := retention.HoldsOn(ctx, w.cfg.Engine, v)
	if err != nil {
		return err
	}
	if err := w.releaseAll(ctx, v); err != nil {
		return err
	}
	acknowledged := slices.ContainsFunc(held, func(h zfs.Hold) bool { return strings.HasPrefix(h.Tag, naming.HoldStep) })
	if stays || acknowledged || !naming.IsReplication(v.Name) {
		return nil
	}
	err = w.cfg.Engine.DestroySnapshots(ctx, v.Dataset, v.Name)
	if errors.Is(err, zfs.ErrHeld) || errors.Is(err, zfs.ErrHasClones) || errors.Is(err, zfs.ErrBusy) {
		w.log.Warn("a replication snapshot stays: somebody needs it", "snapshot", v.FullName(), "err", err)
		return nil
	}
	return ignore(err, zfs.ErrNotExist)
}

// restore gives a dataset its former properties back and removes its marks. Once the properties are
// back, it prefixes tarn:replica with releasedPrefix, and it removes that mark last. A retry after a
// crash therefore still finds the dataset, and does not restore properties from a record that is
// already deleted.
func (w *Worker) restore(ctx context.Context, d zfs.Dataset) error {
	released := releasedPrefix + w.cfg.ReplicaID
	if local(d, markReplica) != released {
		if err := cmp.Or(w.restoreMountUnit(ctx, d), w.restoreProps(ctx, d)); err != nil {
			return err
		}
		if err := w.cfg.Engine.Set(ctx, d.Name, map[string]string{markReplica: released}); err != nil {
			return fmt.Errorf("mark as given back: %w", err)
		}
	}
	for name, p := range d.User {
		if p.Source != zfs.SourceLocal || !strings.HasPrefix(name, tarnMark) || name == markReplica || name == Exclude {
			continue
		}
		if err := w.cfg.Engine.Inherit(ctx, d.Name, name); err != nil {
			return fmt.Errorf("remove mark: %w", err)
		}
	}
	if err := w.cfg.Engine.Inherit(ctx, d.Name, markReplica); err != nil {
		return fmt.Errorf("remove mark: %w", err)
	}
	w.log.Info("dataset given back", "dataset", d.Name)
	return nil
}

// restoreProps restores the recorded properties, and mounts the dataset if it was mounted before. A
// dataset that tarn created has no record; it keeps its mountpoint and the properties that tarn does
// not manage.
func (w *Worker) restoreProps(ctx context.Context, d zfs.Dataset) error {
	text := local(d, markWas)
	before, err := parseWas(text)
	if err != nil {
		return err
	}
	changed, inherited := maps.Clone(before.props), append(managedProps(), before.inheritedRights()...)
	// Setting or inheriting a mountpoint unmounts the dataset, even if the value stays the same.
	stays := text == "" || w.l.place != "" && d.Mounted
	if w.l.place != "" && text != "" && !w.cfg.Lacks.MountProperties {
		inherited = append(inherited, propShareNFS, propShareSMB)
	}
	if stays {
		delete(changed, zfs.PropMountpoint)
	}
	if TreeOf(d) != "" { // its quotas were never tarn's
		isQuota := func(prop string) bool { return prop == zfs.PropQuota || prop == zfs.PropRefQuota }
		maps.DeleteFunc(changed, func(prop, _ string) bool { return isQuota(prop) })
		inherited = slices.DeleteFunc(inherited, isQuota)
	}
	if len(changed) > 0 {
		if err := w.cfg.Engine.Set(ctx, d.Name, changed); err != nil {
			return fmt.Errorf("put properties back: %w", err)
		}
	}
	for _, prop := range inherited {
		_, own := before.props[prop]
		switch {
		case own, prop == zfs.PropMountpoint && stays:
			continue
		case prop == zfs.PropQuota, prop == zfs.PropRefQuota: // quotas and canmount cannot be inherited, so set their defaults
			err = w.cfg.Engine.Set(ctx, d.Name, map[string]string{prop: none})
		case prop == zfs.PropCanMount:
			err = w.cfg.Engine.Set(ctx, d.Name, map[string]string{prop: on})
		default:
			err = w.cfg.Engine.Inherit(ctx, d.Name, prop)
		}
		if err != nil {
			return fmt.Errorf("put property %s back: %w", prop, err)
		}
	}
	if !before.mounted || before.path == "" && !stays { // zfs does not mount a legacy dataset
		return nil
	}
	if err := w.mount(ctx, d.Name); err != nil {
		return fmt.Errorf("mount what was mounted: %w", err)
	}
	return nil
}
