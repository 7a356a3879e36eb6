package reconcile

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// littleBehind is the lag at which a target counts as caught up. With one snapshot a second plus
	// the transfer time, the lag hardly gets smaller while a client writes.
	littleBehind = 5 * time.Second
	// catchUpTime is how long a target may try to get below littleBehind. After that a lag within the
	// RPO suffices: a share that is written faster than it is sent will not reach a better moment.
	catchUpTime = 15 * time.Second
	// overdue is how late a report may be.
	overdue = time.Second
)

// prepare advances a promotion that has not stopped its owner yet. The owner is stopped when the
// target has caught up, so that little is left to send while writes are blocked.
func (r *round) prepare(s *shareFacts) {
	p := s.fencing.GetPreparing()
	if p == nil || p.GetCancelled() {
		return
	}
	target, ok := r.view.Replica(p.GetTargetReplicaId())
	switch {
	case !ok || target.GetId() == s.owner() || deleting(target) || raftfsm.Unmanaging(target.GetStatus()):
		r.cancel(s, p.GetOpId(), p.GetTargetReplicaId(), "its target is no replica any more that could take over", "")
	case p.GetConsent() == nil && r.ownerLost(s):
		r.cancelOwnerGone(s, p.GetOpId(), target.GetId())
	case r.obs.Missed(target.GetHostId()):
		r.cancel(s, p.GetOpId(), target.GetId(), "its target's host is silent", "")
	case r.isNeedless(s):
		r.cancel(s, p.GetOpId(), target.GetId(), "the active replica is exported again", "")
	case r.prepareForced(s, target):
	case s.rolledBack(target):
		r.cancel(s, p.GetOpId(), target.GetId(), RollbackAdvice(r.view.Promotable(target)), "")
	case p.GetConsent() == nil && s.report(target.GetId()).GetError().GetNeedsFullStream(): // waiting would block its mend
		r.cancel(s, p.GetOpId(), target.GetId(), "its target can receive no increment", "")
	case p.GetConsent() == nil && compared.Damaged(s.report(target.GetId()).GetComparison()): // so would waiting here
		r.cancel(s, p.GetOpId(), target.GetId(), "its target is damaged: "+r.whyNot(s, target, flawDamaged), "")
	case s.guardsTree() && TreeObstacle(s.survey()) != "":
		r.cancel(s, p.GetOpId(), target.GetId(), TreeObstacle(s.survey()), adviceOnTree)
	case r.inContainers(s) != "":
		r.cancel(s, p.GetOpId(), target.GetId(), "the share is mounted in containers or services on its host"+opened+r.inContainers(s), " "+AdviceOnContainers)
	case r.ready(s, target):
		if r.mayStop(s) {
			r.begin(s)
		}
	case r.timeUp(s):
		r.cancelLate(s, target)
	}
}

// cancelLate ends a preparation whose time is up.
func (r *round) cancelLate(s *shareFacts, target *tarnv1.Replica) {
	p := s.fencing.GetPreparing()
	if by, _ := r.openBy(s); by != "" && r.caughtUp(s, target) {
		r.cancel(s, p.GetOpId(), target.GetId(), "files of the share are open on the host of the active replica"+opened+by, adviceOnOpen)
		return
	}
	if r.flawsOf(s, target)&flawUnproven != 0 {
		r.cancel(s, p.GetOpId(), target.GetId(), "its target has not been compared yet, and a raised recordsize may have spoiled it",
			" Promote again when `tarn replica verify "+target.GetId()+"` has ended.")
		return
	}
	why := "the replica has not caught up since " + stamp(p.GetSince().AsTime()) + ", and it waited for " + r.whyNotReady(s, target, false).Text
	r.cancel(s, p.GetOpId(), target.GetId(), why, adviceOnLag)
}

// begin proposes the command that stops the owner for the prepared promotion.
func (r *round) begin(s *shareFacts) {
	owner := s.replica(s.owner())
	if !raftfsm.IsMember(s.Share) {
		r.countMoves().stopping[owner.GetHostId()]++
	}
	r.propose(r.view.BeginPromotionCommand(s.Share, r.stopTime(s)))
}

// adviceOnLag is the advice in the user message about a target that does not catch up.
const adviceOnLag = " Promote again when `tarn replica show` says that the replica is in sync and little behind, give it longer with --quiesce-wait-time (1h at the most), " +
	"or promote with --at-once: writes are refused then until it has the rest."

// stopTime returns how long the owner may take to stop: the rest of the promotion's own timeout. Without one it is nil,
// and the time counts from the last progress.
func (r *round) stopTime(s *shareFacts) *durationpb.Duration {
	if s.fencing.GetPreparing().GetUntil() == nil {
		return nil
	}
	return durationpb.New(max(time.Second, r.timeLeft(s)))
}

// ready reports whether a prepared promotion would block writes only briefly if it began now.
func (r *round) ready(s *shareFacts, target *tarnv1.Replica) bool {
	return r.forbidden(s, target) == 0 && r.caughtUp(s, target) && r.noOpenFiles(s) && !r.renaming(s, target)
}

// forbidden returns the flaws for which a prepared promotion would be refused if it were asked for now.
func (r *round) forbidden(s *shareFacts, target *tarnv1.Replica) flaws {
	return r.ownFlaws(s, target) & r.promotionPurpose(s, s.fencing.GetPreparing().GetConsent() != nil).forbids
}

// caughtUp reports whether the target of a prepared promotion is healthy and nearly up to date.
func (r *round) caughtUp(s *shareFacts, target *tarnv1.Replica) bool {
	p := s.fencing.GetPreparing()
	report := s.report(target.GetId())
	seen := s.heard(target.GetId())
	lag, known := r.obs.Lag(seen)
	switch {
	case !known || r.obs.Now.Sub(seen.At) > r.obs.ReportInterval+overdue:
		return false // The lag is unknown, or its report is too old.
	case r.ownFlaws(s, target)&(forPlanned.waits|unprotected) != 0:
		return false
	case !report.GetReady() || report.GetObservedRole() != tarnv1.Role_ROLE_SECONDARY:
		return false
	case target.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && !p.GetAllowOutOfSync():
		return false
	}
	return r.stopsBriefly(s, target, lag)
}

// acceptableLag returns the lag with which a prepared promotion may begin now. It rises to the RPO
// after catchUpTime.
func (r *round) acceptableLag(s *shareFacts) time.Duration {
	if r.now.Sub(s.fencing.GetPreparing().GetSince().AsTime()) < catchUpTime {
		return littleBehind
	}
	return max(littleBehind, assignment.RPO(s.Share))
}
