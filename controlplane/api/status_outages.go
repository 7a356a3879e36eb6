package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// outage counts the shares of one host that are not served, because the host is silent or has lost
// their pool.
type outage struct {
	host   *tarnv1.Host // nil unless the caller is an operator
	first  *tarnv1.Share
	why    *tarnv1.Serving
	shares int
}

// unserved maps host ids to outages, so that a host with thousands of shares yields one problem.
type unserved map[string]*outage

// checkServing counts a share that is not served, and adds its problem or adds it to its host's
// outage.
func (t *tally) checkServing(s *tarnv1.Share, why *tarnv1.Serving) {
	if why.GetState() != tarnv1.ServingState_SERVING_STATE_NOT_SERVED || s.GetIsSoftDeleted() {
		return
	}
	t.out.SharesNotServed++
	owner, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, about: aboutShare(s), since: why.GetSince(), command: "tarn share show " + s.GetId()}
	cause := why.GetCause()
	if raftfsm.Mirrored(s) {
		cause = tarnv1.ServingCause_SERVING_CAUSE_UNSPECIFIED // no failover helps, so it joins no host's outage
	}
	switch cause {
	case tarnv1.ServingCause_SERVING_CAUSE_CONSENT:
		t.out.ConsentsAwaited++
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED
		t.addProblem(f, "share %s is not served%s: %s", nameAndID(s), outageDuration(why), why.GetReason())
	case tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST:
		t.addOutage(owner, s, why)
		if reason := reconcile.FailoverBlocked(t.Policy, t.view, t.heard(), s); reason != "" {
			f.kind = tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_BLOCKED
			t.addProblem(f, "share %s does not fail over by itself: %s", nameAndID(s), reason)
		}
	default:
		f.code = t.lastReport(owner).GetError().GetCode()
		t.addProblem(f, "share %s is not served%s: %s; see `%s`", nameAndID(s), outageDuration(why), why.GetReason(), f.command)
	}
}

func (t *tally) addOutage(owner *tarnv1.Replica, s *tarnv1.Share, why *tarnv1.Serving) {
	var host *tarnv1.Host
	if t.who.IsOperator() {
		host, _ = t.view.Host(owner.GetHostId())
	}
	if t.unserved[host.GetId()] == nil {
		t.unserved[host.GetId()] = &outage{host: host, first: s, why: why}
	}
	t.unserved[host.GetId()].shares++
}

// checkOutages adds one problem per outage, beginning with the one that affects most shares.
func (t *tally) checkOutages() {
	all := slices.SortedFunc(maps.Values(t.unserved), func(a, b *outage) int {
		return cmp.Or(cmp.Compare(b.shares, a.shares), cmp.Compare(a.host.GetName(), b.host.GetName()))
	})
	for _, o := range all {
		advice, command := o.remedy()
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, about: aboutShare(o.first), since: o.why.GetSince(), command: command}
		subject := fmt.Sprintf("share %s is", nameAndID(o.first))
		if o.shares > 1 {
			subject = fmt.Sprintf("%d shares are", o.shares)
		}
		if o.shares > 1 && o.host != nil {
			f.about = aboutHost(o.host)
		}
		t.addProblem(f, "%s not served%s: %s; %s", subject, outageDuration(o.why), o.why.GetReason(), advice)
	}
}

// remedy returns the advice and the command that end an outage.
func (o *outage) remedy() (advice, command string) {
	command = "tarn host failover " + o.host.GetName()
	switch {
	case o.host == nil:
		return "ask the operator", "tarn share show " + o.first.GetId()
	case o.why.GetCause() == tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST:
		return "repair or import the pool, or `" + command + "` takes over what has other replicas", command
	case raftfsm.MayStand(o.first):
		command = "tarn takeover --" + o.host.GetName() + "-is-off"
		return "start it, or make sure that it is off and run `" + command + "`", command
	}
	return "start its agent, or `" + command + "` takes over what has other replicas", command
}

// outageDuration returns " for DURATION", the time for which a share has not been served, or "" if
// that is unknown.
func outageDuration(s *tarnv1.Serving) string {
	if s.GetSince() == nil {
		return ""
	}
	return " for " + max(0, time.Since(s.GetSince().AsTime())).Round(time.Second).String()
}

// checkSecondConsent adds a problem for a promotion that waits for a second person to agree.
func (t *tally) checkSecondConsent(s *tarnv1.Share) {
	p := s.GetFencing().GetPreparing()
	if p == nil || p.GetCancelled() || p.GetSecond() == nil || p.GetSecond().GetGivenBy() != "" {
		return
	}
	t.out.ConsentsAwaited++
	t.addProblem(finding{
		kind: tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED, about: aboutShare(s), since: p.GetSince(),
		command: reconcile.Repetition(p.GetTargetReplicaId(), p.GetOpId(), p.GetConsent(), p.GetAttestation() != ""),
	}, "a promotion of share %s waits for %s", nameAndID(s), t.waitingFor(t.view, t.who, s, t.now).Text)
}

// checkLosses adds a problem for unacknowledged data losses of forced promotions.
func (t *tally) checkLosses(s *tarnv1.Share) {
	if losses := s.GetLosses(); len(losses) > 0 {
		t.out.Losses += int32(len(losses))
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_WRITES_LOST, about: aboutShare(s), since: losses[0].GetAt(), command: "tarn share acknowledge-loss " + s.GetId()}
		t.addProblem(f, "share %s lost writes when it was taken over by force: `tarn share show %s` says which, `%s` that it was seen", nameAndID(s), s.GetId(), f.command)
	}
}
