package reconcile

import (
	"slices"
	"time"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	outageKey = "not-served"
	// outageNews is how long after its beginning an outage is told. A message that is deleted later stays deleted.
	outageNews = 5 * time.Minute
	// outageRoom is half of the messages that a project keeps. A lost zone must not push out those about lost writes.
	outageRoom = 500
)

// tellOutage adds a user message when a share stops being served. Manila's clients show no other sign of that.
func (r *round) tellOutage(s *shareFacts) {
	owner, ok := s.ownerReplica()
	if !ok || !r.hasUntoldOutages(s, owner) {
		return
	}
	host := owner.GetHostId()
	if !r.ownerLost(s) && s.serves(owner, s.report(owner.GetId())) {
		return
	}
	serving := Served(s.Share, Owner{
		Replica: owner, Now: r.obs.Now, LeaseExpired: r.obs.LeaseExpired(host, r.policy.Wait(r.view)), Pledged: r.copiesHearOwner(s),
		Heard: observe.Contact{
			Since: r.obs.Since, TTL: r.obs.TTL, ReportInterval: r.obs.ReportInterval, Host: r.obs.Hosts[host], Replica: s.heard(owner.GetId()),
		},
	})
	if serving.GetState() != notServed {
		r.pending = max(r.pending, pendingTime)
		return
	}
	if !r.isNews(s, serving) {
		return
	}
	text := "The share is not served: " + serving.GetReason() + "."
	if since := serving.GetSince(); since != nil { // the state machine would drop the same text within an hour
		text += " That began at " + stamp(since.AsTime()) + "."
	}
	canTakeOver := func(rep *tarnv1.Replica) bool { return rep != owner && !raftfsm.IsOffsite(rep) }
	if r.ownerLost(s) && slices.ContainsFunc(s.replicas, canTakeOver) {
		text += " Promote a replica to fail over."
	}
	r.batch.Messages = append(r.batch.Messages, r.message(s, shareResource(s), actionUpdate, detailDriver, text, outageKey))
}

// isNews reports whether an outage is recent and untold, and takes room for its message.
func (r *round) isNews(s *shareFacts, outage *tarnv1.Serving) bool {
	since := r.obs.Since // a new leader does not know when the outage began
	toldAfter := r.now.Add(-time.Hour)
	if outage.GetSince() != nil {
		since = outage.GetSince().AsTime()
		toldAfter = since
	}
	if r.obs.Now.Sub(since) > outageNews {
		return false
	}
	for m := range r.view.MessagesAbout(s.GetId()) {
		if m.GetRequestId() == outageKey && m.GetCreatedAt().AsTime().After(toldAfter) {
			return false
		}
	}
	project := s.GetProjectId()
	if r.messages[project] == 0 {
		r.messages[project] = len(slices.Collect(r.view.MessagesOfProject(project)))
	}
	r.messages[project]++
	return r.messages[project] <= outageRoom
}

// hasUntoldOutages reports whether a share should be served, and gets no other message if it is not. Those of a promotion,
// of an automatic failover and of a failed replica say it already. A group speaks for its members.
func (r *round) hasUntoldOutages(s *shareFacts, owner *tarnv1.Replica) bool {
	switch {
	case !MayBeWritten(s.Share), s.GetIsSoftDeleted(), owner.GetStatus() != tarnv1.Status_STATUS_AVAILABLE:
		return false
	case raftfsm.IsMember(s.Share), raftfsm.IsBackup(s.Share), raftfsm.Mirrored(s.Share):
		return false
	}
	return !s.failsOverItself() || !r.ownerLost(s)
}
