package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// outage is what shares that are not served for one cause have in common: their host.
type outage struct {
	host   string
	first  *tarnv1.Share
	why    *tarnv1.Serving
	shares int
}

// unserved gathers the shares that are not served: those of a silent host in one, so that a
// host with thousands of them is one sentence.
type unserved struct {
	hosts map[string]*outage
}

// serve counts a share by whether it is served.
func (t *tally) serve(s *tarnv1.Share) {
	why := t.serving(s)
	if why.GetState() != tarnv1.ServingState_SERVING_STATE_NOT_SERVED || s.GetIsSoftDeleted() {
		return
	}
	t.out.SharesNotServed++
	switch why.GetCause() {
	case tarnv1.ServingCause_SERVING_CAUSE_CONSENT:
		t.out.ConsentsAwaited++
		t.problems.add(consentWaits, "share %s (%s) is not served%s: %s", s.GetName(), s.GetId(), ago(why), why.GetReason())
	case tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE:
		t.unserved.add(t.hostOf(s), s, why)
	default:
		t.problems.add(outOfService, "share %s (%s) is not served%s: %s; see `tarn share show %s`", s.GetName(), s.GetId(), ago(why), why.GetReason(), s.GetId())
	}
}

// hostOf names the host of a share's owner, for operators.
func (t *tally) hostOf(s *tarnv1.Share) string {
	if !t.operator {
		return ""
	}
	r, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	h, _ := t.view.Host(r.GetHostId())
	return h.GetName()
}

func (u *unserved) add(host string, s *tarnv1.Share, why *tarnv1.Serving) {
	if u.hosts == nil {
		u.hosts = map[string]*outage{}
	}
	o := u.hosts[host]
	if o == nil {
		o = &outage{host: host, first: s, why: why}
		u.hosts[host] = o
	}
	o.shares++
}

// outages says which hosts' shares are not served, those with the most first.
func (t *tally) outages() {
	all := slices.SortedFunc(maps.Values(t.unserved.hosts), func(a, b *outage) int {
		return cmp.Or(cmp.Compare(b.shares, a.shares), cmp.Compare(a.host, b.host))
	})
	for _, o := range all {
		what := fmt.Sprintf("share %s (%s) is", o.first.GetName(), o.first.GetId())
		if o.shares > 1 {
			what = fmt.Sprintf("%d shares are", o.shares)
		}
		t.problems.add(outOfService, "%s not served%s: %s; %s", what, ago(o.why), o.why.GetReason(), t.wayOut(o))
	}
}

// wayOut is what an operator can do about a host that serves nothing.
func (t *tally) wayOut(o *outage) string {
	if o.host == "" {
		return "ask the operator"
	}
	if raftfsm.MayStand(o.first) {
		return "start it, or make sure that it is off and run `tarn takeover --" + o.host + "-is-off`"
	}
	return "start its agent, or `tarn host failover " + o.host + "` takes over what has other replicas"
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
	t.problems.add(consentWaits, "a promotion of share %s (%s) waits for %s", s.GetName(), s.GetId(), t.waitingFor(t.view, t.who, s, time.Now()))
}

// lost tells of what forced promotions lost, until somebody has acknowledged it.
func (t *tally) lost(s *tarnv1.Share) {
	if n := len(s.GetLosses()); n > 0 {
		t.out.Losses += int32(n)
		t.problems.add(dataLost, "share %s (%s) lost writes when it was taken over by force: `tarn share show %s` says which, `tarn share acknowledge-loss %s` that it was seen",
			s.GetName(), s.GetId(), s.GetId(), s.GetId())
	}
}
