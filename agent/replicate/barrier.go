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
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A directory above the active replica in place may keep accounts out. Its copies learn that with the share's properties,
// and are mounted only behind such a directory.

// ownDir returns the mountpoint whose barrier counts, or "". The directories above a nested member are copied.
func (s *state) ownDir() string {
	if !s.inPlace() || s.place.nested || s.kind() != "" {
		return ""
	}
	return cmp.Or(s.place.path, s.place.found)
}

// findBarrier looks at the directories above the dataset.
func (w *Worker) findBarrier() {
	var found barrier.Barrier
	if dir := w.s.ownDir(); path.IsAbs(dir) && !w.cfg.Lacks.MountProperties {
		found = barrier.Above(dir)
	}
	w.s.barrier, w.s.localAccess = found, w.cfg.LocalAccess
	w.barrier.Store(found.String())
}

// wantedBarrier returns the barrier of the active replica, as a copy has last heard it. An active replica goes on wanting
// the one that it has noted as a copy, until it has matched that.
func (s *state) wantedBarrier() barrier.Barrier {
	if !s.following() {
		return s.notedBarrier()
	}
	if heard := s.props.share.Values; heard != nil {
		return barrier.Parse(heard[zfs.PropBarrier])
	}
	if noted := s.props.own[zfs.PropBarrier]; noted.Source == zfs.SourceLocal {
		return barrier.Parse(noted.Value)
	}
	return barrier.Barrier{}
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

// barrierIsSpent reports whether an active replica needs its note no more. Its own directories count from then on.
func (s *state) barrierIsSpent() bool { return s.notedBarrier().Dir != "" && !s.tooOpen() }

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
	inherits := s.inPlace() && s.place.path == "" && !s.place.nested && s.kind() == ""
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

func (w *Worker) barrierReport() *tarnv1.ReplicaError {
	if !w.s.tooOpen() {
		return nil
	}
	wanted, dir, dataset := w.s.wantedBarrier(), w.s.ownDir(), display.ShellWord(w.l.place)
	remedy := "move it with `zfs set mountpoint=DIR " + dataset + "` below such a directory"
	if word := display.ShellWord(wanted.Dir); strings.HasPrefix(dir, wanted.Dir+"/") {
		remedy = "run `chmod go= " + word + "`"
		if wanted.Group != "" {
			remedy = fmt.Sprintf("run `chgrp %s %s; chmod o= %[2]s`", display.ShellWord(wanted.Group), word)
		}
	}
	message := fmt.Sprintf("%s keeps accounts away from the active replica, and they would reach this copy at %s, so it is not mounted. "+
		"On its host, %s, or set local_access = true in agent.toml", wanted.Dir, dir, remedy)
	if !w.s.following() {
		message = fmt.Sprintf("%s kept accounts away from the former active replica, and they reach this one at %s. "+
			"On its host, %s, or let them in with `zfs inherit %s %s`", wanted.Dir, dir, remedy, zfs.PropBarrier, dataset)
	}
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true, Message: message}
}
