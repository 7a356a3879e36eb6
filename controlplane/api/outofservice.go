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

// outage is the shares of one host that are not served, because it is silent or has lost their pool.
type outage struct {
	host   *tarnv1.Host // nil for callers who may not know it
	first  *tarnv1.Share
	why    *tarnv1.Serving
	shares int
}

// unserved has the outages by host id, so that a host with thousands of shares is one problem.
type unserved map[string]*outage

// serve counts a share by whether it is served.
func (t *tally) serve(s *tarnv1.Share, why *tarnv1.Serving) {
	if why.GetState() != tarnv1.ServingState_SERVING_STATE_NOT_SERVED || s.GetIsSoftDeleted() {
		return
	}
	t.out.SharesNotServed++
	owner, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, about: aboutShare(s), since: why.GetSince(), command: "tarn share show " + s.GetId()}
	switch why.GetCause() {
	case tarnv1.ServingCause_SERVING_CAUSE_CONSENT:
		t.out.ConsentsAwaited++
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED
		t.problem(f, "share %s is not served%s: %s", called(s), ago(why), why.GetReason())
	case tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST:
		t.addOutage(owner, s, why)
		if reason := reconcile.FailoverBlocked(t.Policy, t.view, t.heard(), s); reason != "" {
			f.kind = tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_BLOCKED
			t.problem(f, "share %s does not fail over by itself: %s", called(s), reason)
		}
	default:
		f.code = t.report(owner).GetError().GetCode()
		t.problem(f, "share %s is not served%s: %s; see `%s`", called(s), ago(why), why.GetReason(), f.command)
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

// outages says which hosts' shares are not served, those with the most first.
func (t *tally) outages() {
	all := slices.SortedFunc(maps.Values(t.unserved), func(a, b *outage) int {
		return cmp.Or(cmp.Compare(b.shares, a.shares), cmp.Compare(a.host.GetName(), b.host.GetName()))
	})
	for _, o := range all {
		advice, command := o.wayOut()
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, about: aboutShare(o.first), since: o.why.GetSince(), command: command}
		subject := fmt.Sprintf("share %s is", called(o.first))
		if o.shares > 1 {
			subject = fmt.Sprintf("%d shares are", o.shares)
		}
		if o.shares > 1 && o.host != nil {
			f.about = aboutHost(o.host)
		}
		t.problem(f, "%s not served%s: %s; %s", subject, ago(o.why), o.why.GetReason(), advice)
	}
}

// wayOut gives an operator's remedy for an outage.
func (o *outage) wayOut() (advice, command string) {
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

// ago says since when a share is not served.
func ago(s *tarnv1.Serving) string {
	if s.GetSince() == nil {
		return ""
	}
	return " for " + max(0, time.Since(s.GetSince().AsTime())).Round(time.Second).String()
}

// awaited tells of a promotion that begins when a second person has agreed.
func (t *tally) awaited(s *tarnv1.Share) {
	p := s.GetFencing().GetPreparing()
	if p == nil || p.GetCancelled() || p.GetSecond() == nil || p.GetSecond().GetGivenBy() != "" {
		return
	}
	t.out.ConsentsAwaited++
	t.problem(finding{
		kind: tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED, about: aboutShare(s), since: p.GetSince(),
		command: reconcile.Repetition(p.GetTargetReplicaId(), p.GetOpId(), p.GetConsent(), p.GetAttestation() != ""),
	}, "a promotion of share %s waits for %s", called(s), t.waitingFor(t.view, t.who, s, t.now).Text)
}

// lost tells of the writes that forced promotions lost, until an operator has acknowledged it.
func (t *tally) lost(s *tarnv1.Share) {
	if losses := s.GetLosses(); len(losses) > 0 {
		t.out.Losses += int32(len(losses))
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_WRITES_LOST, about: aboutShare(s), since: losses[0].GetAt(), command: "tarn share acknowledge-loss " + s.GetId()}
		t.problem(f, "share %s lost writes when it was taken over by force: `tarn share show %s` says which, `%s` that it was seen", called(s), s.GetId(), f.command)
	}
}
