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
	switch s.a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return first(s, append(guard(s), active(s)...))
	case tarnv1.Role_ROLE_SECONDARY:
		return first(s, append(guard(s), secondary(s)...))
	case tarnv1.Role_ROLE_FENCED:
		return first(s, append(guard(s), fenced(s)...))
	case tarnv1.Role_ROLE_DELETING:
		return first(s, deleting(s))
	case tarnv1.Role_ROLE_RELEASING:
		return first(s, append(unfinished(s), releasing(s)...))
	case tarnv1.Role_ROLE_UNSPECIFIED:
	}
	return refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, errRole)
}

// guard returns the rules that precede those of the active, secondary and fenced roles. They complete
// an interrupted rebase, and refuse a dataset that has foreign marks or a later epoch.
func guard(s *state) []rule {
	f := &s.f
	return append(unfinished(s),
		must(f.ds != nil && !s.own(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, errForeign)),
		must(f.ds != nil && s.ahead(), refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, errEpochAhead)),
	)
}

// unfinished returns the rules that complete a rebase after the dataset was put aside.
func unfinished(s *state) []rule {
	f := &s.f
	cloneOf := f.ds != nil && f.moved != nil && strings.HasPrefix(f.ds.Origin, f.moved.Name+"@")
	return []rule{
		must(f.moved != nil && f.ds == nil && f.common() != 0, do(doRebase)),
		must(cloneOf, do(doPromote)),
		must(f.moved != nil, do(doFinishAside)),
	}
}

// first returns the action of the first rule that applies and is not backing off. It returns doIdle if
// there is none, or if a barrier is backing off.
func first(s *state, rules []rule) action {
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
