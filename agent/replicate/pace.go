package replicate

import (
	"strconv"
	"time"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Pace decides when a secondary pulls that may be away, or that has tarn:one_instant. The copies of a group take their
// turns together, and stop at snapshots of one moment. Only the goroutine of Run calls it.
type Pace interface {
	// Stand tells it where the replica stands, before each action. If that completes a moment of the replica's group, it
	// returns the time of that moment.
	Stand(Standing) (moment time.Time)
	// Instant returns the newest round that the members share, or 0. It is known once all of them stand, and in a forced
	// promotion once all are sealed.
	Instant() (round uint64, known bool)
	// Take returns how long the replica has to wait. With 0 its turn begins, or goes on up to the snapshot until. That
	// is 0 for the newest.
	Take(a *tarnv1.Assignment, urgent bool) (wait time.Duration, until zfs.GUID)
	// Open reports whether a running transfer may go on.
	Open(a *tarnv1.Assignment) bool
	// Finish says that a pull has left nothing to receive in this turn. arrived means that it has received a snapshot.
	Finish(arrived bool)
	// Rest says that the replica has nothing to do, and Leave that it takes no more turns.
	Rest()
	Leave()
}

// Standing is the position of a replica that takes turns.
type Standing struct {
	Assignment *tarnv1.Assignment
	Head       zfs.GUID
	// Source returns the source's newest snapshot, and Wake makes the worker ask again. Any goroutine may call them.
	Source func() (stream.Seen, bool)
	Wake   func()
	// Rounds has the replica's snapshots by naming.Round, and Sealed means that it gets no more. Both need tarn:one_instant.
	Rounds map[uint64]zfs.Version
	Sealed bool
}

// next returns the next action. It leaves out the pulls whose turn has not come.
func (w *Worker) next() action {
	pace := w.cfg.Pace
	if w.s.rest, w.s.until = 0, 0; pace == nil || w.s.a.GetOffsite() == nil && !w.s.followsInstants() {
		w.leaveTurns()
		w.s.instant = instant{}
		return w.afterParents(step(&w.s))
	}
	if w.s.pulling && !pace.Open(w.s.a) && !w.cfg.Lacks.Resume {
		w.stopPull()
		w.s.wantPull = true
	}
	w.stand(pace)
	act := step(&w.s)
	if w.s.a.GetOffsite() == nil {
		act = w.afterParents(act)
	}
	hurries := w.s.followsInstants() && w.s.isTarget() // clients wait
	if (act.kind == doPull || act.kind == doPullStaging) && !hurries {
		if w.s.rest, w.s.until = pace.Take(w.s.a, w.resync.open() || w.s.f.ds == nil || w.comparisonAwaitsPull()); w.s.rest > 0 {
			act = step(&w.s)
		}
	}
	if !w.s.pulling && (act.kind == doIdle || act.kind == doRefuse) {
		pace.Rest()
	}
	return act
}

// stand tells the group where the replica stands, and learns of the group's moment and instant.
func (w *Worker) stand(pace Pace) {
	s := &w.s
	now := Standing{Assignment: s.a, Head: s.head().GUID, Source: w.sourceHead, Wake: w.poke, Rounds: s.rounds(), Sealed: s.a.GetSeal() && s.acked()}
	if moment := pace.Stand(now); !moment.IsZero() && s.a.GetOffsite() != nil {
		s.moment = strconv.FormatInt(moment.Unix(), 10)
	}
	if s.doubtInstant(); !s.followsInstants() {
		return
	}
	if round, known := pace.Instant(); known {
		s.instant = instant{snapshot: now.Rounds[round]}
		w.finishResync()
	}
}

// sourceHead implements Standing.Source.
func (w *Worker) sourceHead() (stream.Seen, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen, ok := w.view.measure()
	return seen, ok && seen.Epoch == w.assigned.GetEpoch()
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

// leaveTurns is Pace.Leave for a worker that may have no Pace.
func (w *Worker) leaveTurns() {
	if w.cfg.Pace != nil {
		w.cfg.Pace.Leave()
	}
}

// mayPull reports whether a secondary may start a pull.
func (s *state) mayPull() bool { return !s.pulling && s.rest == 0 && !s.inRecovery() }
