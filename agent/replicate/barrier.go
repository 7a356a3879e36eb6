package replicate

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/barrier"
	"tarn/agent/inplace"
	"tarn/agent/properties"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A directory above the active replica may keep accounts out. Its copies learn that with the share's properties, and are
// mounted only behind such a directory, also after a promotion.

// needsOwnBarrier reports whether the directories above the dataset are this host's affair. tarn closes the base, those above a
// nested member are copied, and a backup is not mounted.
func (s *state) needsOwnBarrier() bool { return s.inPlace() && !s.place.nested && s.kind() == "" }

// ownDir returns the mountpoint whose barrier counts, or "".
func (s *state) ownDir() string {
	if !s.needsOwnBarrier() {
		return ""
	}
	return cmp.Or(s.place.path, s.place.found)
}

// findBarrier looks at the directories above the dataset, for its barrier and its enclosure.
func (w *Worker) findBarrier() {
	above := func(dir string) barrier.Barrier {
		if !path.IsAbs(dir) || w.cfg.Lacks.MountProperties {
			return barrier.Barrier{}
		}
		return barrier.Above(dir)
	}
	w.s.barrier, w.s.localAccess, w.s.enclosure = above(w.s.ownDir()), w.cfg.LocalAccess, nil
	w.barrier.Store(w.s.barrier.String())
	if w.s.mounted() && w.s.kind() == "" { // the members above it are mounted, too
		w.s.enclosure = new(above(w.s.f.ds.Mountpoint))
	}
}

// enclosureDue reports whether zfs.PropEnclosure is outdated. An inherited value counts, unless it is wrong and can be overridden.
func (s *state) enclosureDue() bool {
	switch {
	case s.enclosure == nil:
		return false
	case s.enclosure.Dir == "":
		return s.f.ds.Local(zfs.PropEnclosure) != ""
	}
	return s.f.ds.User[zfs.PropEnclosure].Value != s.enclosure.String()
}

func (w *Worker) noteEnclosure(ctx context.Context) error {
	if w.s.enclosure.Dir == "" {
		return w.forget(ctx, zfs.PropEnclosure)
	}
	w.s.touched = true
	return w.cfg.Engine.Set(ctx, w.l.dataset(), map[string]string{zfs.PropEnclosure: w.s.enclosure.String()})
}

// wantedBarrier returns the barrier of the active replica, as a copy has last heard it. An active replica goes on wanting
// the one that it has noted as a copy, until it has matched that.
func (s *state) wantedBarrier() barrier.Barrier {
	if !s.following() {
		return s.notedBarrier()
	}
	values := s.props.share.Values
	if values == nil {
		values = properties.Local(s.props.own)
	}
	return barrier.Parse(values[zfs.PropBarrier])
}

// enclosureAsBarrier changes the values of a share for its recovery, which may lie outside the base or the tree that has
// kept accounts out.
func enclosureAsBarrier(values properties.Values) {
	if enclosure := values[zfs.PropEnclosure]; enclosure != "" {
		values[zfs.PropBarrier] = enclosure
	}
}

// notedBarrier returns the barrier that an active replica has noted as a copy.
func (s *state) notedBarrier() barrier.Barrier {
	if s.f.ds == nil || s.a.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return barrier.Barrier{}
	}
	return barrier.Parse(s.f.ds.Local(zfs.PropBarrier))
}

// tooOpen reports whether accounts would reach this replica that the wanted barrier keeps out.
func (s *state) tooOpen() bool {
	return s.ownDir() != "" && !s.localAccess && !s.barrier.Matches(s.wantedBarrier())
}

// lackedBarrier returns ReplicaReport.lacked_barrier.
func (s *state) lackedBarrier() string {
	if !s.tooOpen() {
		return ""
	}
	return s.wantedBarrier().Dir
}

// awaitsBarrier reports whether a new active replica stays unmounted, since accounts would reach it.
func (s *state) awaitsBarrier() bool { return s.lease && !s.mounted() && s.tooOpen() }

// barrierIsSpent reports whether an active replica needs its note no more. Its own directories count from then on.
func (s *state) barrierIsSpent() bool {
	wasAdoptedInUse := s.mounted() && len(s.f.received) == 0 // a person has mounted it since it was given back
	return s.notedBarrier().Dir != "" && (!s.tooOpen() || wasAdoptedInUse)
}

// publishedBarrier returns the barrier that the copies of an active replica have to match. found is that of its mountpoint.
func publishedBarrier(own zfs.Properties, found string) string {
	if noted := own[zfs.PropBarrier]; noted.Source == zfs.SourceLocal && !barrier.Parse(found).Matches(barrier.Parse(noted.Value)) {
		return noted.Value
	}
	return found
}

// mirrorsBarrier reports whether a copy that inherits its mountpoint lies below a namesake of the closed directory, as
// usb/ann/docs does for /tank/ann. Any other parent may get children that need no barrier.
func (s *state) mirrorsBarrier() bool {
	inherits := s.needsOwnBarrier() && s.place.path == ""
	parents := strings.Split(path.Dir(s.l.place), "/")[1:]
	return inherits && !s.localAccess && slices.Contains(parents, path.Base(s.wantedBarrier().Dir))
}

// raiseBarrier closes the directory that was made for a new copy. Those of older copies may be in use.
func (w *Worker) raiseBarrier(ctx context.Context) error {
	w.findBarrier()
	if hasPath := w.s.place.path != ""; !(hasPath && w.s.tooOpen()) && !w.s.mirrorsBarrier() {
		return nil
	}
	defer w.findBarrier()
	return w.cfg.Places.Do(ctx, inplace.RaiseBarrier, inplace.Place{Replica: w.l.replica, Dataset: w.l.place, Properties: w.s.wantedBarrier().Group})
}

// barrierRemedy says how to keep out of the mountpoint dir whom wanted keeps out.
func barrierRemedy(wanted barrier.Barrier, dir, dataset string) string {
	group, mode := display.ShellWord(wanted.Group), "750"
	if wanted.Group == "" {
		group, mode = "0", "700"
	}
	switch closed := display.ShellWord(wanted.Dir); {
	case !strings.HasPrefix(dir, wanted.Dir+"/"):
		private := dir + "-private"
		return fmt.Sprintf("run `install -d -m %s -g %s %s; zfs set mountpoint=%s %s`",
			mode, group, display.ShellWord(private), display.ShellWord(path.Join(private, path.Base(dir))), dataset)
	case wanted.Group != "":
		return fmt.Sprintf("run `chgrp %s %s; chmod o= %[2]s`", group, closed)
	default:
		return "run `chmod go= " + closed + "`"
	}
}

func (w *Worker) barrierReport() *tarnv1.ReplicaError {
	if !w.s.tooOpen() {
		return nil
	}
	wanted, dir, dataset := w.s.wantedBarrier(), w.s.ownDir(), display.ShellWord(w.l.place)
	remedy := barrierRemedy(wanted, dir, dataset)
	message := fmt.Sprintf("%s keeps accounts away from the active replica, and they would reach this copy at %s, so it is not mounted. "+
		"On its host, %s, or set local_access = true in agent.toml", wanted.Dir, dir, remedy)
	if !w.s.following() {
		message = fmt.Sprintf("%s kept accounts away from the former active replica, and nothing keeps them from this one at %s, so tarn does not mount it. "+
			"On its host, %s, or let them in with `zfs inherit %s %s`", wanted.Dir, dir, remedy, zfs.PropBarrier, dataset)
	}
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true, Message: message}
}
