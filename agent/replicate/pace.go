package replicate

import (
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Pace decides when a secondary that may be away pulls. Only the goroutine of Run calls it.
type Pace interface {
	// Take returns how long the replica has to wait. With 0 its turn begins, or goes on.
	Take(a *tarnv1.Assignment, urgent bool) time.Duration
	// Open reports whether a running transfer may go on.
	Open(a *tarnv1.Assignment) bool
	// Rest ends the turn, if there is one. caughtUp means that the newest snapshot has just arrived.
	Rest(caughtUp bool)
}

// next returns the next action. It leaves out the pulls whose turn has not come.
func (w *Worker) next() action {
	pace := w.cfg.Pace
	if w.s.rest = 0; pace == nil || w.s.a.GetOffsite() == nil {
		w.endTurn(false)
		return w.afterParents(step(&w.s))
	}
	if w.s.pulling && !pace.Open(w.s.a) && !w.cfg.Lacks.Resume {
		w.stopPull()
		w.s.wantPull = true
	}
	act := step(&w.s)
	if act.kind == doPull || act.kind == doPullStaging {
		if w.s.rest = pace.Take(w.s.a, w.resync.open() || w.s.f.ds == nil); w.s.rest > 0 {
			act = step(&w.s)
		}
	}
	if !w.s.pulling && (act.kind == doIdle || act.kind == doRefuse) {
		pace.Rest(false)
	}
	return act
}

// afterParents puts the first claim of a name off while Config.AwaitParents asks for that.
func (w *Worker) afterParents(act action) action {
	if act.kind == doClaim && w.s.f.ds == nil && w.cfg.AwaitParents != nil {
		if w.s.rest = w.cfg.AwaitParents(w.s.a); w.s.rest > 0 {
			return do(doIdle)
		}
	}
	return act
}

// endTurn is Pace.Rest for a worker that may have no Pace.
func (w *Worker) endTurn(caughtUp bool) {
	if w.cfg.Pace != nil {
		w.cfg.Pace.Rest(caughtUp)
	}
}

// inRecovery reports whether this is an off-site replica of a lost share. It has no source until that is back.
func (s *state) inRecovery() bool { return s.a.GetOffsite() != nil && s.a.GetSource() == nil }

// mayPull reports whether a secondary may start a pull.
func (s *state) mayPull() bool { return !s.pulling && s.rest == 0 && !s.inRecovery() }
