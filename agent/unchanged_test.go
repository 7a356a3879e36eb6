package agent

import (
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
)

// reportLine is a host's reports on their way to a leader.
type reportLine struct {
	known    leadersReports
	leader   *observe.State
	now      time.Time
	sequence uint64
	named    int // replicas in all reports
}

func newReportLine(t *testing.T) *reportLine {
	leader, err := observe.New(observe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	l := &reportLine{leader: leader, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	leader.Lead(l.now)
	return l
}

// send sends a full report of the replicas, and repeats it as the reporter does. One may be lost on the way, or its
// response.
func (l *reportLine) send(replicas map[string]*tarnv1.ReplicaReport, loseRequest, loseResponse bool) {
	l.sequence++
	req := &tarnv1.ReportRequest{HostId: "h", SessionId: "s", Sequence: l.sequence, Full: true}
	for _, r := range replicas {
		req.Replicas = append(req.Replicas, proto.CloneOf(r))
	}
	l.known.abridge(req, l.now, func(string) *tarnv1.Assignment { return &tarnv1.Assignment{Rpo: durationpb.New(time.Minute)} })
	l.named += len(req.GetReplicas())
	var resp *tarnv1.ReportResponse
	if !loseRequest {
		resp = &tarnv1.ReportResponse{WantFull: l.leader.Report(req, l.now)}
	}
	if loseRequest || loseResponse {
		l.known.failed(req)
		l.send(replicas, false, false)
	} else if l.known.answered(resp, l.now); resp.GetWantFull() {
		l.send(replicas, false, false)
	}
}

func idleCopy(id string, lag time.Duration) *tarnv1.ReplicaReport {
	return &tarnv1.ReplicaReport{ReplicaId: id, ObservedRole: tarnv1.Role_ROLE_SECONDARY, HeadGuid: 1, Lag: durationpb.New(lag)}
}

// Through lost messages and changes of leader, the leader knows each replica as a full report would have told it, with a lag
// that is never smaller.
func TestAbridgedReportsTellTheTruth(t *testing.T) {
	rnd, l, replicas := rand.New(rand.NewPCG(55, 1)), newReportLine(t), map[string]*tarnv1.ReplicaReport{}
	ids := []string{"a", "b", "c", "d"}
	for step := range 5000 {
		l.now = l.now.Add(5 * time.Second)
		switch id := ids[rnd.IntN(len(ids))]; {
		case replicas[id] == nil:
			replicas[id] = idleCopy(id, time.Second)
		case step%13 == 0:
			delete(replicas, id)
		case step%7 == 0:
			replicas[id].HeadGuid++
		case step%101 == 0:
			l.leader.Lead(l.now)
		default:
			replicas[id].Lag, replicas[id].LagBytes = durationpb.New(time.Duration(rnd.IntN(9000))*time.Millisecond), int64(rnd.IntN(5)/4)
		}
		l.send(replicas, rnd.IntN(20) == 0, rnd.IntN(20) == 0)
		for _, id := range ids {
			want, got := replicas[id], l.leader.Observation(id, l.now)
			over := got.GetLag().AsDuration() - want.GetLag().AsDuration()
			if got.GetHeadGuid() != want.GetHeadGuid() || over < 0 || over > maxLagSlack || want != nil && !got.GetReportedAt().AsTime().Equal(l.now) {
				t.Fatalf("step %d: the host has %v, and the leader %v", step, want, got)
			}
		}
	}
}

func TestIdleCopyIsRarelyReported(t *testing.T) {
	const reports = 600
	rnd, l := rand.New(rand.NewPCG(55, 2)), newReportLine(t)
	for range reports {
		l.now = l.now.Add(5 * time.Second)
		l.send(map[string]*tarnv1.ReplicaReport{"a": idleCopy("a", time.Duration(rnd.IntN(5000))*time.Millisecond)}, false, false)
	}
	if l.named > reports/10 {
		t.Errorf("%d of %d reports name the idle copy", l.named, reports)
	}
	if lag := l.leader.Observation("a", l.now.Add(time.Hour)).GetLag().AsDuration(); lag < time.Hour {
		t.Errorf("after an hour of silence the lag is %s", lag)
	}
}

func TestHostNamesAllReplicasAtItsTurn(t *testing.T) {
	l := newReportLine(t)
	replicas := map[string]*tarnv1.ReplicaReport{"a": idleCopy("a", time.Second)}
	l.send(replicas, false, false)
	l.known.answered(&tarnv1.ReportResponse{WantFull: true, FullAfter: durationpb.New(7 * time.Second)}, l.now)
	begun := l.now
	for _, want := range []struct {
		after time.Duration
		named int
	}{{5 * time.Second, 0}, {7 * time.Second, 1}, {12 * time.Second, 0}} {
		l.now, l.named = l.known.due(l.now.Add(5*time.Second)), 0
		if l.send(replicas, false, false); l.now.Sub(begun) != want.after || l.named != want.named {
			t.Errorf("after %s a report names %d replicas, want %v", l.now.Sub(begun), l.named, want)
		}
	}
}
