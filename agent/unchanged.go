package agent

import (
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// fullEvery is the least number of abridged reports after which one names all replicas again. Up to as many more
	// are added at random, so that the hosts do not stay in step after a change of leader.
	fullEvery = 60
	// maxLagSlack exceeds the interval in which a source looks for writes, by which the lag of an idle copy varies.
	maxLagSlack = 6 * time.Second
)

// leadersReports are the reports that the leader holds of this host's replicas. A full report leaves those out that
// are still true, so that an unchanged replica costs the leader nothing. The zero value means that they are unknown.
type leadersReports struct {
	byReplica map[string]*tarnv1.ReplicaReport
	left      int       // reports that may still be abridged
	turn      time.Time // when the leader wants all replicas named; zero if it has not asked
}

// abridge removes the replicas that the leader knows from a full report. It records the others as known.
func (l *leadersReports) abridge(req *tarnv1.ReportRequest, now time.Time, assignment func(replicaID string) *tarnv1.Assignment) {
	if !l.turn.IsZero() && !now.Before(l.turn) {
		*l = leadersReports{}
	}
	switch {
	case req.GetFull() && l.mayAbridge(req.GetReplicas()):
		req.Full, req.RestUnchanged = false, true
		l.left--
	case req.GetFull():
		*l = leadersReports{
			byReplica: make(map[string]*tarnv1.ReplicaReport, len(req.GetReplicas())),
			left:      fullEvery + rand.N(fullEvery),
		}
	case l.byReplica == nil:
		return
	}
	var news []*tarnv1.ReplicaReport
	for _, r := range req.GetReplicas() {
		slack := lagSlack(assignment(r.GetReplicaId()))
		if req.GetRestUnchanged() && l.has(r, slack) {
			continue
		} else if req.GetRestUnchanged() && hasAllWrites(r) {
			r = withLag(r, r.GetLag().AsDuration()+slack/16) // so that it stays true while the lag drifts
		}
		l.byReplica[r.GetReplicaId()], news = r, append(news, r)
	}
	req.Replicas = news
}

// mayAbridge is false if a replica is gone, which only a whole list can say.
func (l *leadersReports) mayAbridge(all []*tarnv1.ReplicaReport) bool {
	known := 0
	for _, r := range all {
		if l.byReplica[r.GetReplicaId()] != nil {
			known++
		}
	}
	return l.byReplica != nil && known == len(l.byReplica) && l.left > 0
}

// answered takes the leader's response to a report.
func (l *leadersReports) answered(resp *tarnv1.ReportResponse, now time.Time) {
	if resp.GetWantFull() && l.byReplica != nil && l.turn.IsZero() {
		l.turn = now.Add(resp.GetFullAfter().AsDuration())
	}
}

// failed makes the next report repeat the changes of one that may be lost. A list of all replicas is not repeated: the
// leader sees the gap in the sequence, and gives the host another turn.
func (l *leadersReports) failed(req *tarnv1.ReportRequest) {
	if req.GetFull() || l.byReplica == nil {
		return
	}
	for _, r := range req.GetReplicas() {
		l.byReplica[r.GetReplicaId()] = &tarnv1.ReplicaReport{}
	}
}

// due returns the time of the next full report: regular, or the host's turn if that is earlier.
func (l *leadersReports) due(regular time.Time) time.Time {
	if l.turn.IsZero() || l.turn.After(regular) {
		return regular
	}
	return l.turn
}

// has reports whether the leader's report equals now. Its lag may be larger by up to slack, and never smaller.
func (l *leadersReports) has(now *tarnv1.ReplicaReport, slack time.Duration) bool {
	held := l.byReplica[now.GetReplicaId()]
	if over := held.GetLag().AsDuration() - now.GetLag().AsDuration(); hasAllWrites(now) && held.GetLag() != nil && over >= 0 && over <= slack {
		now = withLag(now, held.GetLag().AsDuration())
	}
	return proto.Equal(held, now)
}

// lagSlack returns by how much the leader may overestimate the lag of an idle copy.
func lagSlack(as *tarnv1.Assignment) time.Duration {
	return min(as.GetRpo().AsDuration()/8, maxLagSlack)
}

// hasAllWrites reports whether r is of a secondary that lacked nothing when its source last looked.
func hasAllWrites(r *tarnv1.ReplicaReport) bool { return r.GetLag() != nil && r.GetLagBytes() == 0 }

func withLag(r *tarnv1.ReplicaReport, lag time.Duration) *tarnv1.ReplicaReport {
	r = proto.CloneOf(r)
	r.Lag = durationpb.New(lag)
	return r
}
