package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/place"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A replica in place has a readable name outside of the base. The assignment gives its name and its path.
// If its dataset is renamed, the worker finds it by its marks and reports the new name, and the control
// plane then assigns that name to a new worker.

// Places grants replicas in place their names and paths; see place.Store.
type Places interface {
	Check(ctx context.Context, p place.Place) error
	Claim(ctx context.Context, p place.Place) error
	Release(ctx context.Context, replica string) error
	Do(ctx context.Context, op place.Op, p place.Place) error
}

// placement is the state of the claim of a replica in place.
type placement struct {
	// granted means that the dataset may be used, and path is then where to mount it; "" for its own
	// mountpoint.
	granted bool
	path    string
	// wanted is the wanted path at the last claim, and found and guid describe the dataset then. complete
	// means that the path was granted too.
	wanted, found string
	guid          zfs.GUID
	complete      bool
	// arrived means that the dataset has been mounted at the share's path.
	arrived bool
}

// PlacedBy returns the ID of the replica that d is in place for the agent with the given base dataset,
// or "".
func PlacedBy(d zfs.Dataset, root string) string {
	if base := local(d, markPlace); base == "" || base != path.Base(root) || strings.HasPrefix(d.Name, root+"/") || marksOf(d).role == "" ||
		strings.HasPrefix(marksOf(d).replica, releasedPrefix) {
		return ""
	}
	return marksOf(d).replica
}

// Locate returns the name of the dataset of a replica in place that was last known as name, or "" if the
// pool has none. If the pool cannot be listed, it returns name.
func Locate(ctx context.Context, e Datasets, replica, name string) string {
	pool, _, _ := strings.Cut(name, "/")
	for _, root := range []string{name, pool} {
		list, err := e.Datasets(ctx, root)
		for _, d := range list {
			if PlacedBy(d, path.Join(pool, local(d, markPlace))) == replica {
				return d.Name
			}
		}
		if err != nil && (root == pool || !errors.Is(err, zfs.ErrNotExist)) {
			break
		} else if root == pool {
			return ""
		}
	}
	return name
}

func (s *state) inPlace() bool { return s.l.place != "" }

// adoptionPending reports whether d, the dataset under the replica's name, has yet to be adopted in place.
// Until then it is not the replica's, and only a release may undo the first marks.
func (s *state) adoptionPending(d zfs.Dataset) bool {
	m := marksOf(d)
	return s.inPlace() && s.a.GetManagedFrom() != "" && !s.a.GetEstablished() && s.a.GetRole() != tarnv1.Role_ROLE_RELEASING &&
		(m.replica != s.l.replica || m.role == "" || local(d, markPlace) == "")
}

// placed returns the dataset under the replica's name, adopted or not, or a zero Dataset.
func (s *state) placed() zfs.Dataset {
	switch {
	case s.f.ds != nil:
		return *s.f.ds
	case s.f.former != nil:
		return s.f.former.ds
	}
	return zfs.Dataset{}
}

// wantedPath returns the path to claim: the share's, or a default one for a dataset without a mountpoint.
func (s *state) wantedPath() string {
	if d := s.placed(); s.a.GetPath() == "" && d.Name != "" && (d.Mountpoint == "" || d.Mountpoint == "/"+d.Name) {
		return "/" + d.Name
	}
	return s.a.GetPath()
}

func (s *state) unclaimed() bool { return s.inPlace() && !s.place.granted }

// claimDue reports whether the replica's own dataset needs a new claim.
func (s *state) claimDue() bool {
	p := s.place
	return s.inPlace() && s.f.ds != nil && s.marked(s.f.marks) && (!p.complete || p.wanted != s.wantedPath() || p.found != s.f.ds.Mountpoint || p.guid != s.f.ds.GUID)
}

// claim claims the replica's name and path. If the path is refused, an existing replica goes on at its own
// mountpoint, and the error is reported.
func (w *Worker) claim(ctx context.Context) error {
	s := &w.s
	p := place.Place{Replica: w.l.replica, Dataset: w.l.place, Path: s.wantedPath(), Tree: s.a.GetGroupId(), Nested: strings.Contains(s.a.GetMemberName(), "/")}
	next := placement{granted: true, wanted: p.Path, found: s.placed().Mountpoint, guid: s.placed().GUID, arrived: s.place.arrived}
	refused := w.cfg.Places.Claim(ctx, p)
	if _, taken := errors.AsType[place.Refusal](refused); refused != nil && (!taken || s.f.ds == nil) {
		return refused
	}
	if next.complete = refused == nil; !next.complete {
		p.Path = ""
		if err := w.cfg.Places.Claim(ctx, p); err != nil {
			return err
		}
	}
	if !w.cfg.Lacks.MountProperties {
		next.path = p.Path
	}
	s.pathTried, s.place = s.pathTried && next.path == s.place.path, next
	return refused
}

// offPath reports whether a replica in place has another mountpoint than the one that was granted.
func (s *state) offPath() bool {
	return s.place.path != "" && s.f.ds.Mountpoint != s.place.path && !s.pathTried
}

// placeProps returns the properties that a new dataset in place needs, because it inherits nothing from
// the base. It returns none for other replicas.
func (w *Worker) placeProps() map[string]string {
	if !w.s.inPlace() {
		return nil
	}
	props := map[string]string{markPlace: w.l.base}
	if w.s.inTree() {
		props[markTree] = w.s.a.GetGroupId()
	}
	if !w.cfg.Lacks.MountProperties {
		maps.Copy(props, map[string]string{zfs.PropSetuid: off, zfs.PropDevices: off, propShareNFS: off, propShareSMB: off})
	}
	return props
}

// adoptInPlace completes an adoption without a rename. An active replica stays mounted and writable.
func (w *Worker) adoptInPlace(ctx context.Context) error {
	d, props := w.s.f.former.ds, w.placeProps()
	have, err := getKnown(ctx, w.cfg.Engine, d.Name, zfs.PropSetuid, zfs.PropDevices, propShareNFS, propShareSMB)
	if err != nil {
		return err
	}
	for _, name := range []string{zfs.PropSetuid, zfs.PropDevices} {
		if keepsRight(have[name], w.cfg.Unprivileged, !w.s.following()) {
			delete(props, name)
		}
	}
	m := w.newMarks(rolePrimary)
	if props[zfs.PropCanMount] = noauto; w.s.following() {
		m.role, props[zfs.PropReadOnly] = roleReplica, on
	}
	mark := props[markPlace]
	delete(props, markPlace)
	maps.Copy(props, m.properties())
	if err := w.cfg.Engine.Set(ctx, d.Name, props); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	// tarn:place comes last and alone, since old versions of ZFS set one property after the other.
	if err := w.cfg.Engine.Set(ctx, d.Name, map[string]string{markPlace: mark}); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	w.s.released = w.s.formerFree
	w.log.Info("dataset adopted in place", "dataset", d.Name)
	return nil
}

// keepsRight reports whether an adopted dataset keeps setuid or devices, whose state is p. staying means
// that the dataset is an active replica in place, which goes on inheriting from its parent.
func keepsRight(p zfs.Property, unprivileged, staying bool) bool {
	return !unprivileged && (p.Source == zfs.SourceLocal || staying)
}

// legacyMount reports whether the dataset is mounted with mountpoint=legacy.
func legacyMount(d zfs.Dataset) bool { return d.Mounted && d.Mountpoint == "" }

// leaveLegacy gives a dataset that is mounted with mountpoint=legacy the granted mountpoint. ZFS remounts it.
func (w *Worker) leaveLegacy(ctx context.Context) error {
	return w.cfg.Engine.Set(ctx, w.l.place, map[string]string{zfs.PropMountpoint: w.s.place.path})
}

// movedTo returns the new name or mountpoint of a replica in place, or nil if it has neither.
func (w *Worker) movedTo() *tarnv1.Place {
	s, d := &w.s, w.s.f.ds
	switch {
	case !s.inPlace():
	case s.f.away != "" && !strings.HasPrefix(s.f.away, w.l.root()+"/"):
		return &tarnv1.Place{Dataset: s.f.away, Path: s.f.awayPath}
	case d == nil || !d.Mounted || !s.own() || s.a.GetPath() == "":
	case d.Mountpoint == s.a.GetPath():
		s.place.arrived = true
	case s.place.arrived && s.place.path == s.a.GetPath() && s.place.found == d.Mountpoint && s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && s.conforms():
		return &tarnv1.Place{Dataset: d.Name, Path: d.Mountpoint}
	}
	return nil
}

// handsOff is how long tarn neither mounts nor snapshots a dataset in place that its user has unmounted.
// zfs destroy -r unmounts first, and would fail if the dataset were mounted again meanwhile.
const handsOff = 30 * time.Second

var errUnmounted = fmt.Errorf("the dataset was unmounted outside of tarn, and is mounted again after %s", handsOff)

// noticeUnmount delays the next mount if the new facts f show that an active replica in place has lost its mount.
func (w *Worker) noticeUnmount(f facts) {
	if now := time.Now(); w.s.inPlace() && w.s.lease && w.s.mounted() && f.ds != nil && !f.ds.Mounted && !f.astray {
		w.failures[doMount] = &failure{count: 1, since: now, until: now.Add(handsOff), err: errUnmounted}
	}
}

// leftAlone reports whether that delay still lasts.
func (w *Worker) leftAlone() bool {
	f := w.failures[doMount]
	return f != nil && errors.Is(f.err, errUnmounted) && time.Now().Before(f.until) && !w.s.mounted()
}

// errReplaced stops work on a dataset that has only the name of the replica's.
var errReplaced = fmt.Errorf("another dataset has the replica's name now: %w", zfs.ErrNotExist)

// checkIdentity fails if the dataset of a replica in place was replaced by another of the same name.
func (w *Worker) checkIdentity(ctx context.Context) error {
	if !w.s.inPlace() {
		return nil
	}
	return w.checkName(ctx, w.l.place)
}

// checkName fails unless the dataset of that name is the replica's. Any goroutine may call it.
func (w *Worker) checkName(ctx context.Context, name string) error {
	marked, err := w.cfg.Engine.Get(ctx, name, markReplica)
	if err == nil && marked[markReplica].Value != w.cfg.ReplicaID {
		return errReplaced
	}
	return err
}

// finish ends the life of the replica on this host.
func (w *Worker) finish(ctx context.Context) error {
	err := w.stopTarget(ctx)
	if err == nil && w.s.inPlace() {
		err = w.cfg.Places.Release(ctx, w.l.replica)
	}
	w.s.gone = err == nil
	return err
}

// PathOf returns the path at which all replicas of a dataset would be mounted if it were adopted in place.
func PathOf(d zfs.Dataset) string {
	if at := zfs.MountedAt(d.Name); legacyMount(d) && len(at) > 0 {
		return at[0]
	}
	return cmp.Or(d.Mountpoint, "/"+d.Name)
}

// mountsAtBoot reports whether the text of an fstab(5) mounts the dataset without being asked.
func mountsAtBoot(fstab, dataset string) bool {
	for line := range strings.Lines(fstab) {
		fields := append(strings.Fields(line), "", "", "", "")
		if mounts.Unescape(fields[0]) == dataset && !slices.Contains(strings.Split(fields[3], ","), noauto) {
			return true
		}
	}
	return false
}
