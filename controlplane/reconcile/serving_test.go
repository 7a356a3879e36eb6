package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestServed has every state that a share's clients can meet, on a cluster with a TTL of
// 10 s and reports every 5 s, whose leader has led for an hour.
func TestServed(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	// setting is one case's share and what was heard of its owner: healthy at first.
	type setting struct {
		share *tarnv1.Share
		o     Owner
		r     *tarnv1.ReplicaReport
	}
	const (
		silentHost  = tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT
		noLease     = tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE
		promotion   = tarnv1.ServingCause_SERVING_CAUSE_PROMOTION
		consent     = tarnv1.ServingCause_SERVING_CAUSE_CONSENT
		afterBackup = tarnv1.ServingCause_SERVING_CAUSE_RESTORED
		failed      = tarnv1.ServingCause_SERVING_CAUSE_ERROR
		notMounted  = tarnv1.ServingCause_SERVING_CAUSE_NOT_MOUNTED
		notExported = tarnv1.ServingCause_SERVING_CAUSE_NOT_EXPORTED
	)
	promoting := func(s *setting, mode tarnv1.PromotionMode, since time.Duration) {
		s.share.Fencing.Phase, s.share.Fencing.Mode, s.share.Fencing.StartedAt = tarnv1.FencingPhase_FENCING_PHASE_FENCING, mode, timestamppb.New(ago(since))
		s.o.Waits.Text = "the target to stop receiving"
	}
	idle := func(s *setting, since time.Duration) {
		s.r.Writable, s.o.Heard.Replica.Idle = false, ago(since)
	}
	cases := []struct {
		name  string
		with  func(*setting)
		state tarnv1.ServingState
		cause tarnv1.ServingCause
		// since is how long ago service ended; 0 where that is not known.
		since  time.Duration
		reason string
	}{
		{"healthy", func(*setting) {}, served, 0, 0, ""},
		{"a report is late", func(s *setting) { s.o.Heard.Host.At = ago(9 * time.Second) }, served, 0, 0, ""},
		{"host silent", func(s *setting) { s.o.Heard.Host.At = ago(11 * time.Second) }, notServed, silentHost, 11 * time.Second, "agent1, which holds it, is not heard of"},
		{"host silent, for users", func(s *setting) { s.o.Heard.Host.At, s.o.Host = ago(11*time.Second), "" }, notServed, silentHost, 11 * time.Second, "the host that holds it is not heard of"},
		{"host never heard of", func(s *setting) { s.o.Heard.Host = nil }, notServed, silentHost, 0, "is not heard of"},
		{"new leader", func(s *setting) { s.o.Heard.Host, s.o.Heard.Since = nil, ago(time.Second) }, unknownState, 0, 0, "has not reported yet"},
		{"agent just started", func(s *setting) { s.o.Heard.Replica.Stale = true }, unknownState, 0, 0, "has not said yet"},
		{"agent started and hangs", func(s *setting) { s.o.Heard.Replica.Stale, s.o.LeaseExpired = true, true }, notServed, noLease, 0, "has no lease"},
		{"about to serve", func(s *setting) { idle(s, 3*time.Second) }, changing, 0, 0, "about to serve"},
		{"just became the owner", func(s *setting) {
			idle(s, time.Hour)
			s.share.Fencing.Lineage = []*tarnv1.LineageEntry{{Epoch: 3, At: timestamppb.New(ago(time.Second))}}
		}, changing, 0, 0, "about to serve"},
		{"writable under an epoch that ended", func(s *setting) { s.r.ObservedEpoch = 2 }, notServed, notExported, 0, "does not export it"},
		{"without a lease", func(s *setting) { idle(s, time.Minute); s.o.LeaseExpired = true }, notServed, noLease, time.Minute, "has no lease"},
		{"not mounted", func(s *setting) { idle(s, time.Minute); s.r.Mountpoint = "" }, notServed, notMounted, time.Minute, "not mounted"},
		{"not exported", func(s *setting) { idle(s, time.Minute) }, notServed, notExported, time.Minute, "does not export it"},
		{"trouble", func(s *setting) {
			idle(s, time.Minute)
			s.r.Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, Message: "pool tank is SUSPENDED"}
		}, notServed, failed, time.Minute, "pool tank is SUSPENDED"},
		{"being made", func(s *setting) {
			s.o.Replica.LaunchedAt, s.o.Replica.Status = nil, tarnv1.Status_STATUS_CREATING
			idle(s, time.Hour)
		}, changing, 0, 0, "being made"},
		{"being made on a silent host", func(s *setting) { s.o.Replica.LaunchedAt = nil; s.o.Heard.Host.At = ago(time.Minute) }, notServed, silentHost, time.Minute, "not heard of"},
		{"could not be made", func(s *setting) {
			s.o.Replica.LaunchedAt, s.o.Replica.Status = nil, tarnv1.Status_STATUS_ERROR
			s.o.Replica.Error = &tarnv1.ReplicaError{Message: "no space", Since: timestamppb.New(ago(time.Minute))}
		}, notServed, failed, time.Minute, "could not be made: no space"},
		{"being deleted", func(s *setting) { s.o.Replica.Status = tarnv1.Status_STATUS_DELETING; idle(s, time.Hour) }, changing, 0, 0, "removed"},
		{"planned promotion", func(s *setting) { promoting(s, tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, time.Second) }, changing, 0, 0, "another replica"},
		{"planned promotion that hangs", func(s *setting) { promoting(s, tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, time.Minute) }, notServed, promotion, time.Minute, "waits for the target to stop receiving"},
		{"forced promotion", func(s *setting) { promoting(s, tarnv1.PromotionMode_PROMOTION_MODE_FORCED, time.Second) }, notServed, promotion, time.Second, "waits for the target"},
		{"promotion that waits for consent", func(s *setting) {
			promoting(s, tarnv1.PromotionMode_PROMOTION_MODE_FORCED, time.Minute)
			s.o.Waits = Wait{tarnv1.WaitReason_WAIT_REASON_CONSENT, "consent: it would lose a snapshot"}
		}, notServed, consent, time.Minute, "waits for consent: it would"},
		{"after a restore", func(s *setting) { s.share.Fencing.UnheardReplicaIds = []string{"b"}; s.o.Waits.Text = "the word of b" }, notServed, afterBackup, time.Hour, "waits for the word of b"},
		{"no owner", func(s *setting) { s.o.Replica = nil }, unknownState, 0, 0, "no active replica"},
	}
	for _, c := range cases {
		r := &tarnv1.ReplicaReport{Writable: true, ObservedEpoch: 3, ObservedRole: tarnv1.Role_ROLE_ACTIVE, Mountpoint: "/a"}
		s := &setting{
			share: &tarnv1.Share{Fencing: &tarnv1.Fencing{Epoch: 3, Phase: tarnv1.FencingPhase_FENCING_PHASE_ACTIVE, OwnerReplicaId: "a"}},
			o: Owner{
				Replica: &tarnv1.Replica{Id: "a", Status: tarnv1.Status_STATUS_AVAILABLE, LaunchedAt: timestamppb.New(ago(time.Hour))},
				Host:    "agent1", Now: now,
				Heard: observe.Contact{
					Since: ago(time.Hour), TTL: 10 * time.Second, ReportInterval: 5 * time.Second,
					Host: &observe.HostSeen{At: ago(time.Second)}, Replica: &observe.ReplicaSeen{Report: r},
				},
			},
			r: r,
		}
		c.with(s)
		got := Served(s.share, s.o)
		since := time.Duration(0)
		if got.GetSince() != nil {
			since = now.Sub(got.GetSince().AsTime())
		}
		if got.GetState() != c.state || got.GetCause() != c.cause || since != c.since || !strings.Contains(got.GetReason(), c.reason) {
			t.Errorf("%s: got %v, %s ago", c.name, got, since)
		}
	}
}
