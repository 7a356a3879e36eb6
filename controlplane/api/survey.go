package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// largeCluster is the number of replicas from which operators share their surveys.
const largeCluster = 5000

// reuse says for how many times its cost a shared survey is good enough.
type reuse int

const (
	// forPeople lets callers who keep asking take a tenth of a core.
	forPeople reuse = 10
	// forNotifier leaves more, since the notifier always asks.
	forNotifier reuse = 40
	// oldestSurvey bounds the age of a survey that was slow because the node was busy.
	oldestSurvey = 30 * time.Second
)

// survey is the result of one pass over all hosts and shares. It does not change.
type survey struct {
	problem.Findings
	status *tarnv1.ClusterStatus
	// office is the node's knowledge of the leader when the pass began.
	office office
	// project is that of the caller, by which the problems name shares.
	project      string
	begun, ended time.Time
}

// office changes when a node gains or loses the hosts' reports, or its leader.
type office struct {
	leader string
	term   uint64
	leads  bool
	since  time.Time
}

// Surveys lets the status, the pages, the metrics and the notifier of a large cluster share one survey.
type Surveys struct {
	turn chan struct{} // its holder may use last
	last *survey
}

// NewSurveys returns the value for Config.Surveys.
func NewSurveys() *Surveys { return &Surveys{turn: make(chan struct{}, 1)} }

// survey returns the status and the problems for a caller. It fails only if ctx ends.
func (c *core) survey(ctx context.Context, v *raftfsm.View, who gate.Caller, times reuse) (*survey, error) {
	if c.Surveys == nil || !who.IsOperator() || v.ReplicaCount() < largeCluster {
		return c.newSurvey(v, who), nil
	}
	s := c.Surveys
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s.last == nil || s.last.office != c.office() || s.last.project != projectOf(who) || s.last.isOlderThan(times) {
		s.last = c.newSurvey(c.State.View(), who)
	}
	return s.last, nil
}

func (c *core) newSurvey(v *raftfsm.View, who gate.Caller) *survey {
	s := &survey{office: c.office(), project: projectOf(who), begun: time.Now()}
	in, status := c.statusInput(v, who)
	s.Findings, s.status = problem.Find(in, status), status
	s.ended = time.Now()
	return s
}

func projectOf(who gate.Caller) string { return cmp.Or(who.Project, gate.DefaultProject) }

func (c *core) office() office {
	leader, _, term := c.Cluster.Leader()
	return office{leader, term, c.checkLeading() == nil, c.Soft.Since(time.Now())}
}

func (s *survey) isOlderThan(times reuse) bool {
	return time.Since(s.ended) > min(time.Duration(times)*s.ended.Sub(s.begun), oldestSurvey)
}

// statusSince returns a copy of the status. It states its age if the survey began before the caller asked.
func (s *survey) statusSince(asked time.Time) *tarnv1.ClusterStatus {
	out := proto.CloneOf(s.status)
	if s.begun.Before(asked) {
		out.Age = durationpb.New(time.Since(s.begun))
	}
	return out
}
