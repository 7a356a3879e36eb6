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

// sourceBarrier returns the barrier of the active replica, as it was last heard.
func (s *state) sourceBarrier() barrier.Barrier {
	if heard := s.props.share.Values; heard != nil {
		return barrier.Parse(heard[zfs.PropBarrier])
	}
	if noted := s.props.own[zfs.PropBarrier]; noted.Source == zfs.SourceLocal {
		return barrier.Parse(noted.Value)
	}
	return barrier.Barrier{}
}

// tooOpen reports whether accounts would reach this secondary that do not reach the active replica.
func (s *state) tooOpen() bool {
	return s.following() && s.ownDir() != "" && !s.localAccess && !s.barrier.Matches(s.sourceBarrier())
}

// lacksForPromotion is differing, and the barrier of a promotion's target. Until then a copy without one only stays unmounted.
func (s *state) lacksForPromotion() []string {
	if s.isTarget() && s.tooOpen() {
		return append(slices.Clone(s.differing()), "protection by "+s.sourceBarrier().Dir)
	}
	return s.differing()
}

// raiseBarrier closes the directory that was made for a new copy. Those of older copies may be in use.
func (w *Worker) raiseBarrier(ctx context.Context) error {
	if w.findBarrier(); !w.s.tooOpen() {
		return nil
	}
	defer w.findBarrier()
	return w.cfg.Places.Do(ctx, inplace.RaiseBarrier, inplace.Place{Replica: w.l.replica, Dataset: w.l.place, Properties: w.s.sourceBarrier().Group})
}

func (w *Worker) barrierReport() *tarnv1.ReplicaError {
	if !w.s.tooOpen() {
		return nil
	}
	source, dir := w.s.sourceBarrier(), w.s.ownDir()
	remedy := "move it with `zfs set mountpoint=DIR " + display.ShellWord(w.l.place) + "` below such a directory"
	if word := display.ShellWord(source.Dir); strings.HasPrefix(dir, source.Dir+"/") {
		remedy = "run `chmod go= " + word + "`"
		if source.Group != "" {
			remedy = fmt.Sprintf("run `chgrp %s %s; chmod o= %[2]s`", display.ShellWord(source.Group), word)
		}
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true,
		Message: fmt.Sprintf("%s keeps accounts away from the active replica, and they would reach this copy at %s, so it is not mounted. "+
			"On its host, %s, or set local_access = true in agent.toml", source.Dir, dir, remedy),
	}
}
