package replicate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tarn/agent/adoption"
	"tarn/agent/binds"
	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A replica in place has a readable name outside of the base. The assignment gives its name and its path.
// If its dataset is renamed, the worker finds it by its marks and reports the new name, and the control
// plane then assigns that name to a new worker.

// home returns the place where the replica's dataset lives.
func (w *Worker) home() datasethome.Home { return w.homeIn(w.s.a.GetGroupId(), w.s.kind()) }

// homeIn is home for any goroutine. tree is the id of the replica's group.
func (w *Worker) homeIn(tree string, kind inplace.Kind) datasethome.Home {
	return datasethome.Of(datasethome.Config{
		Engine: w.cfg.Engine, Places: w.cfg.Places, Base: w.l.root(), Replica: w.l.replica, Dataset: w.l.place, Tree: tree, Kind: kind,
		Unprivileged: w.cfg.Unprivileged, NoPaths: w.cfg.Lacks.MountProperties, BeforeRename: w.pauseClones,
	})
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
	// nested means that the mountpoint may lie in another member.
	nested bool
}

func (s *state) inPlace() bool { return s.l.place != "" }

// adoptionPending reports whether d, the dataset under the replica's name, has yet to be adopted in place.
// Until then it is not the replica's, and only a release may undo the first marks.
func (s *state) adoptionPending(d zfs.Dataset) bool {
	m := inventory.MarksOf(d)
	return s.inPlace() && s.a.GetManagedFrom() != "" && !s.a.GetEstablished() && s.a.GetRole() != tarnv1.Role_ROLE_RELEASING &&
		(m.Replica != s.l.replica || m.Share != s.l.share || m.Role == "" || d.Local(naming.MarkPlace)+d.Local(naming.MarkSource) == "")
}

// placed returns the dataset under the replica's name, adopted or not, or a zero Dataset.
func (s *state) placed() zfs.Dataset {
	switch {
	case s.f.ds != nil:
		return *s.f.ds
	case s.f.former != nil:
		return s.f.former.Dataset
	}
	return zfs.Dataset{}
}

func (s *state) wantedPath() string {
	if s.kind() != "" {
		return ""
	}
	return adoption.PathFor(s.placed(), s.a.GetPath())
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
	dir, nested := s.wantedPath(), w.cfg.LiesInMember != nil && w.cfg.LiesInMember(s.a)
	next := placement{granted: true, wanted: dir, found: s.placed().Mountpoint, guid: s.placed().GUID, arrived: s.place.arrived, nested: nested}
	refused := w.home().Claim(ctx, dir, nested)
	if _, taken := errors.AsType[inplace.Refusal](refused); refused != nil && (!taken || s.f.ds == nil) {
		return refused
	}
	if next.complete = refused == nil; !next.complete {
		dir = ""
		if err := w.home().Claim(ctx, dir, nested); err != nil {
			return err
		}
	}
	if !w.cfg.Lacks.MountProperties {
		next.path = dir
	}
	s.pathTried, s.place = s.pathTried && next.path == s.place.path, next
	w.findBarrier()
	return refused
}

// offPath reports whether a replica in place has another mountpoint than the one that was granted.
func (s *state) offPath() bool {
	return s.place.path != "" && s.f.ds.Mountpoint != s.place.path && !s.pathTried
}

// leaveLegacy gives a dataset that is mounted with mountpoint=legacy the granted mountpoint. ZFS remounts it.
func (w *Worker) leaveLegacy(ctx context.Context) error {
	return w.cfg.Engine.Set(ctx, w.l.place, map[string]string{zfs.PropMountpoint: w.s.place.path})
}

// movedTo returns the new name or mountpoint of a replica in place, or nil if it has neither.
func (w *Worker) movedTo() *tarnv1.Place {
	s, d := &w.s, w.s.f.ds
	switch {
	case !s.inPlace():
	case s.f.away != "" && !strings.HasPrefix(s.f.away, w.l.root()+"/") && s.kind() != "":
		return &tarnv1.Place{Dataset: s.f.away}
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

// errUnmountedByUnit names a likely cause for an encrypted dataset. The unit of zfs-mount-generator(8) is bound to one
// that loads the key, so systemd ends each mount while that one is inactive. It exists until systemd is reloaded.
var errUnmountedByUnit = fmt.Errorf("%w. If nobody did that, systemd may have a mount unit from before the adoption: run `systemctl daemon-reload`", errUnmounted)

// noticeUnmount delays the next mount if the new facts f show that an active replica in place has lost its mount.
func (w *Worker) noticeUnmount(f facts) {
	if now := time.Now(); w.s.inPlace() && w.s.lease && w.s.mounted() && f.ds != nil && !f.ds.Mounted && !f.astray {
		w.failures[doMount] = &failure{count: 1, since: now, until: now.Add(handsOff), err: errUnmounted}
		if f.ds.Encrypted {
			w.failures[doMount].err = errUnmountedByUnit
		}
	}
}

// leftAlone reports whether that delay still lasts.
func (w *Worker) leftAlone() bool {
	f := w.failures[doMount]
	return f != nil && errors.Is(f.err, errUnmounted) && time.Now().Before(f.until) && !w.s.mounted()
}

// finish ends the life of the replica on this host.
func (w *Worker) finish(ctx context.Context) error {
	err := w.stopTarget(ctx)
	if err == nil {
		w.tellBinds(ctx, binds.Forget)
		err = w.home().Release(ctx)
	}
	w.s.gone = err == nil
	return err
}

// rebindCopy returns the bind mounts of a copy whose unmount was given up. Those of an active replica return with its export.
func (w *Worker) rebindCopy(ctx context.Context) {
	stays := w.s.mounted() && w.s.f.ds.ReadOnly && w.failures[doUnmount] == nil
	if stays && !w.rebound {
		w.tellBinds(ctx, binds.Rebind)
	}
}

func (w *Worker) tellBinds(ctx context.Context, event binds.Event) {
	w.rebound = event == binds.Rebind
	if w.cfg.Binds != nil {
		w.cfg.Binds(ctx, event, w.cfg.ReplicaID, w.l.dataset())
	}
}
