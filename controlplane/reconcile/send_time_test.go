package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestRestIsWhatTakesLongToSend: how old the target is says nothing about how long writes
// would be refused.
func TestRestIsWhatTakesLongToSend(t *testing.T) {
	const mib = 1 << 20
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	running := func(expected, done int64, rate float64) *tarnv1.TransferProgress {
		return &tarnv1.TransferProgress{ExpectedBytes: expected, DoneBytes: done, BytesPerSecond: rate}
	}
	for name, c := range map[string]struct {
		limit    string
		dirty    int64
		behind   int64
		transfer *tarnv1.TransferProgress
		lag      time.Duration
		since    time.Duration
		want     bool
	}{
		"nothing is left":                    {limit: "2M", lag: 4 * time.Second, want: true},
		"little is left, and old":            {limit: "2M", dirty: mib, lag: 20 * time.Second, want: true},
		"30 s of writes under a limit":       {limit: "2M", dirty: 60 * mib, lag: time.Second},
		"and they stay too much":             {limit: "2M", dirty: 60 * mib, lag: time.Second, since: time.Minute},
		"3 s are good enough after a while":  {limit: "2M", dirty: 6 * mib, lag: time.Second, since: time.Minute, want: true},
		"a snapshot of unknown size waits":   {limit: "2M", behind: 1, lag: time.Second},
		"a long stream runs":                 {behind: 1, transfer: running(100*mib, 10*mib, 5*mib), lag: time.Second},
		"a stream that ends at once":         {behind: 1, transfer: running(100*mib, 98*mib, 50*mib), lag: time.Second, want: true},
		"no rate is known: the age counts":   {dirty: 60 * mib, lag: time.Second, want: true},
		"no rate is known, and much is old":  {dirty: 60 * mib, lag: 20 * time.Second},
		"dirty bytes are unknown: age again": {limit: "2M", dirty: -1, lag: time.Second, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			specs := map[string]string{}
			if c.limit != "" {
				specs["tarn:rate_limit"] = c.limit
			}
			owner, target := &tarnv1.Replica{Id: "a"}, &tarnv1.Replica{Id: "b"}
			s := &shareFacts{
				Share:    &tarnv1.Share{Id: "s", ExtraSpecs: specs},
				fencing:  &tarnv1.Fencing{OwnerReplicaId: "a", Preparing: &tarnv1.Preparation{Since: timestamppb.New(now.Add(-c.since))}},
				replicas: []*tarnv1.Replica{owner, target},
				seen: []*observe.ReplicaSeen{
					{Report: &tarnv1.ReplicaReport{DirtyBytes: c.dirty}}, {Report: &tarnv1.ReplicaReport{LagSnapshots: c.behind, Transfer: c.transfer}},
				},
			}
			if got := (&round{now: now}).stopsBriefly(s, target, c.lag); got != c.want {
				t.Errorf("it may begin: %t, want %t", got, c.want)
			}
		})
	}
}
