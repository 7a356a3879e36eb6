package api

import (
	"context"
	"iter"
	"sync"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// GetStatus implements tarnv1connect.OperatorServiceHandler. People of a project
// see the counts of their project; agents and control nodes see no counts.
func (s *operators) GetStatus(ctx context.Context, req *tarnv1.GetStatusRequest) (*tarnv1.ClusterStatus, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	return s.status(v, gate.From(ctx)), nil
}

func (c *core) status(v *raftfsm.View, who gate.Caller) *tarnv1.ClusterStatus {
	t := c.newTally(v, who)
	t.checkAll()
	t.problems.Fill(t.out)
	return t.out
}

func (c *core) newTally(v *raftfsm.View, who gate.Caller) *tally {
	leader, addr, term := c.Cluster.Leader()
	out := &tarnv1.ClusterStatus{
		ClusterId: c.ClusterID, LeaderId: leader, LeaderAddress: addr, Term: term,
		AppliedIndex: v.Index(), AnsweredBy: c.NodeID, Version: c.Version,
	}
	t := &tally{core: c, view: v, out: out, who: who, now: time.Now(), leads: c.checkLeading() == nil, serving: c.serving(v, who), unserved: unserved{}, told: map[groupProblem]bool{}}
	t.names = sync.OnceValue(t.shareNames)
	t.heard = sync.OnceValue(func() *observe.Snapshot { return c.Soft.Snapshot(t.now, c.Leases) })
	t.shortfall = sync.OnceValue(func() func(*tarnv1.Share) error { return reconcile.Shortfalls(v, t.heard()) })
	return t
}

// checkAll runs every check whose result the caller may see.
func (t *tally) checkAll() {
	v, who := t.view, t.who
	switch who.Grant {
	case gate.Operator:
		t.checkMachines()
		t.checkShares(v.Shares())
		t.checkLeftovers()
		t.checkReceivers()
		t.checkTokens()
	case gate.Reader, gate.Member:
		t.checkShares(v.SharesOfProject(who.Project))
		t.checkTokens()
	}
	t.checkLeader()
}

// tally collects the counts and problems of one ClusterStatus. Its check methods add to them.
type tally struct {
	*core
	view *raftfsm.View
	out  *tarnv1.ClusterStatus
	who  gate.Caller
	now  time.Time
	// leads is false on followers, which receive no reports.
	leads bool
	// serving computes whether a share is served.
	serving func(*tarnv1.Share) *tarnv1.Serving
	// heard returns a snapshot of all reports, shortfall a function that says why a share cannot get more
	// replicas, and names the result of shareNames. They cost time in proportion to the cluster, so they are
	// computed on first use.
	heard     func() *observe.Snapshot
	shortfall func() func(*tarnv1.Share) error
	names     func() map[string]int
	problems  problem.List
	unserved  unserved
	// divergent is the newest divergent copy so far.
	divergent *tarnv1.DivergentCopy
	// group is that of the share that is being checked, and told has the groups' problems so far.
	group string
	told  map[groupProblem]bool
}

func (t *tally) checkShares(all iter.Seq[*tarnv1.Share]) {
	for s := range all {
		if t.group = s.GetGroupId(); raftfsm.IsMember(s) {
			t.checkMember(s)
			continue
		}
		replicas, serving := t.view.ReplicasOfShare(s.GetId()), t.serving(s)
		t.checkShare(s)
		t.checkServing(s, serving)
		t.checkCopies(s, replicas)
		for _, r := range replicas {
			t.checkReplica(s, r, serving)
		}
	}
	t.group = ""
	t.checkOutages()
}
