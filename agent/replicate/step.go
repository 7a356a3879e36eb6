package replicate

import (
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// step returns the next action for a state. It is a pure function.
func step(s *state) action {
	if s.gone {
		return do(doIdle)
	}
	if s.targetMustStop() && !s.backoff(doStopTarget) {
		return do(doStopTarget)
	}
	if s.waitsInVain() && !s.backoff(doUnexport) {
		return do(doUnexport)
	}
	if s.claimDue() && !s.backoff(doClaim) {
		return do(doClaim)
	}
	if s.isSource() {
		return firstAction(s, sourceRules(s))
	}
	switch s.a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return firstAction(s, append(guardRules(s), activeRules(s)...))
	case tarnv1.Role_ROLE_SECONDARY:
		return firstAction(s, append(guardRules(s), secondaryRules(s)...))
	case tarnv1.Role_ROLE_FENCED:
		return firstAction(s, append(guardRules(s), fencedRules(s)...))
	case tarnv1.Role_ROLE_DELETING:
		return firstAction(s, deleteRules(s))
	case tarnv1.Role_ROLE_RELEASING:
		return firstAction(s, append(rebaseRules(s), releaseRules(s)...))
	case tarnv1.Role_ROLE_UNSPECIFIED:
	}
	return refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, errRole)
}

// guardRules returns the rules that precede those of the active, secondary and fenced roles. They complete
// an interrupted rebase, and refuse a dataset that has foreign marks or a later epoch.
func guardRules(s *state) []rule {
	f := &s.f
	return append(rebaseRules(s),
		must(s.hasReceivedMarks(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, receivedMarks(s.l))),
		must(f.ds != nil && !s.own() && s.inPlace(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, nameTaken(s.l.place))),
		must(f.ds != nil && !s.own(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, errForeign)),
		must(f.ds != nil && s.epochAhead(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, errEpochAhead)),
	)
}

// rebaseRules returns the rules that complete a rebase after the dataset was put aside.
func rebaseRules(s *state) []rule {
	f := &s.f
	cloneOf := f.ds != nil && f.moved != nil && strings.HasPrefix(f.ds.Origin, f.moved.Name+"@")
	return []rule{
		must(f.moved != nil && f.away != "", refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, renamedAway{f.away, s.l.dataset()})),
		must(f.moved != nil && f.ds == nil && s.unclaimed(), do(doClaim)),
		must(f.moved != nil && f.ds == nil && f.common() != 0, do(doRebase)),
		must(cloneOf, do(doPromote)),
		may(f.carrier != "" && f.ds != nil && s.own() && s.inTree() && !s.unclaimed(), do(doReunite)),
		must(f.moved != nil, do(doFinishAside)),
	}
}

// firstAction returns the action of the first rule that applies and is not backing off. It returns doIdle if
// there is none, or if a barrier is backing off.
func firstAction(s *state, rules []rule) action {
	for _, r := range rules {
		if !r.when {
			continue
		}
		if r.act.kind == doRefuse || !s.backoff(r.act.kind) {
			return r.act
		}
		if r.barrier {
			return action{kind: doIdle}
		}
	}
	return action{kind: doIdle}
}
