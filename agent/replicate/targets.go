package replicate

import (
	"context"

	tarnv1 "tarn/proto/tarn/v1"
)

// Targets starts and stops the systemd targets to which programs bind their units; see units.Targets.
type Targets interface {
	Start(ctx context.Context, replica, name string) error
	// Stop returns zfs.ErrBusy while bound units are stopping.
	Stop(ctx context.Context, replica string) error
}

// target is the state of the replica's systemd target. It is unknown if neither started nor stopped.
type target struct {
	// present means that the host has targets.
	present bool
	// started is the name under which the target runs, or "".
	started string
	stopped bool
}

// wantedTarget returns the name under which the replica's target is to run, or "" if it is to be stopped.
// It stops while a promotion is prepared, so that programs have time to end before writes are blocked.
func (s *state) wantedTarget() string {
	if !s.target.present || !s.lease || !s.mounted() || s.f.ds.ReadOnly || !s.own() || !s.conforms() || s.a.GetPreparingOpId() != "" {
		return ""
	}
	return s.a.GetTargetName()
}

// targetMayRun reports whether units may still be bound to the replica.
func (s *state) targetMayRun() bool { return s.target.present && !s.target.stopped }

// targetMustStop reports whether the target has to stop now. Unless a promotion is prepared, the export
// goes first, since bound units may take long.
func (s *state) targetMustStop() bool {
	preparing := s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && s.a.GetPreparingOpId() != ""
	return s.targetMayRun() && s.wantedTarget() == "" && (preparing || !s.reachable())
}

func (w *Worker) startTarget(ctx context.Context) error {
	name := w.s.wantedTarget()
	if w.s.a.GetTree() != nil {
		if err := w.home().AwaitMounts(ctx); err != nil {
			return err
		}
	}
	w.s.target = target{present: true}
	err := w.cfg.Targets.Start(ctx, w.cfg.ReplicaID, name)
	if err == nil {
		w.s.target.started = name
	}
	return err
}

func (w *Worker) stopTarget(ctx context.Context) error {
	if !w.s.targetMayRun() {
		return nil
	}
	err := w.cfg.Targets.Stop(ctx, w.cfg.ReplicaID)
	w.s.target = target{present: true, stopped: err == nil}
	return err
}
