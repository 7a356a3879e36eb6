package observe

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// The host's clock is an hour ahead. Its copy has equalled the owner at second 0, and never again.
func TestDelayedReportDoesNotShortenALoss(t *testing.T) {
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	at := func(second int) time.Time { return time.Unix(1e9+int64(second), 0) }
	for i, r := range []struct{ sent, arrived, waited, slack int }{
		{0, 0, 0, 5}, {5, 20, 0, 5}, {10, 20, 0, 5}, {25, 25, 0, 5}, {30, 38, 8, 5}, {45, 45, 0, 5},
	} {
		s.ReportOfAge(&tarnv1.ReportRequest{
			HostId: "h", Sequence: uint64(i + 1), Full: true, SentAt: timestamppb.New(at(r.sent).Add(time.Hour)),
			Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "r", HeadGuid: 1, Lag: durationpb.New(at(r.sent).Sub(at(0)))}},
		}, time.Duration(r.waited)*time.Second, at(r.arrived))
		seen := s.Snapshot(at(r.arrived), nil)
		if behind, _ := seen.Behind(seen.Report("r")); behind != at(r.arrived+r.slack).Sub(at(0)) {
			t.Errorf("after %+v it is at most %s behind", r, behind)
		}
	}
	s.ReportOfAge(&tarnv1.ReportRequest{HostId: "h", Sequence: 7, Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "r", HeadGuid: 1, Lag: durationpb.New(50 * time.Second)}}}, 10*time.Second, at(60))
	s.Report(&tarnv1.ReportRequest{HostId: "h", Sequence: 8, Full: true, Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "r", HeadGuid: 1}}}, at(62))
	seen := s.Snapshot(at(62), nil)
	if behind, _ := seen.Behind(seen.Report("r")); behind != 67*time.Second {
		t.Errorf("after a prompt report without a lag, it is at most %s behind", behind)
	}
}

func TestCopyThatWentBackToAForkLosesItsLag(t *testing.T) {
	now, aside := time.Unix(1e9, 0), []*tarnv1.DivergentCopy{{BaseGuid: 1}}
	following := newSeen("h", &tarnv1.ReplicaReport{HeadGuid: 2, HeadCreatedAt: timestamppb.New(now), Lag: durationpb.New(time.Second)}, nil, now)
	for want, copies := range map[bool][]*tarnv1.DivergentCopy{true: nil, false: aside} {
		back := &tarnv1.ReplicaReport{HeadGuid: 1, HeadCreatedAt: timestamppb.New(now.Add(-time.Hour)), DivergentCopies: copies}
		if known := newSeen("h", back, following, now).current(); known != want {
			t.Errorf("with the divergent copies %v, its lag is known: %v", copies, known)
		}
	}
}

func TestCopyThatAnotherProgramRolledBackLosesItsLag(t *testing.T) {
	now := time.Unix(1e9, 0)
	following := newSeen("h", &tarnv1.ReplicaReport{HeadGuid: 2, HeadCreatedAt: timestamppb.New(now), Lag: durationpb.New(time.Second)}, nil, now)
	back := &tarnv1.ReplicaReport{HeadGuid: 1, HeadCreatedAt: timestamppb.New(now.Add(-time.Hour)), LostHead: true}
	if newSeen("h", back, following, now).current() {
		t.Error("it keeps the lag of its lost state")
	}
}
