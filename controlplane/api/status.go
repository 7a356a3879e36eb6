package api

import (
	"context"
	"errors"
	"slices"
	"time"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// GetStatus implements tarnv1connect.OperatorServiceHandler. People of a project
// see the counts of their project; agents and control nodes see no counts.
func (s *operators) GetStatus(ctx context.Context, req *tarnv1.GetStatusRequest) (*tarnv1.ClusterStatus, error) {
	asked := time.Now()
	v, err := s.read(ctx, req.GetConsistency())
	notApplied := errors.Is(err, consensus.ErrLogNotApplied)
	if notApplied { // the status says why no node leads
		v, err = s.State.View(), nil
	}
	if err != nil {
		return nil, err
	}
	found, err := s.survey(ctx, v, gate.From(ctx), forPeople)
	if err != nil {
		return nil, err
	}
	out := found.statusSince(asked)
	out.LogNotApplied = notApplied
	if out.GetAge() != nil { // callers choose nodes by these, for example to remove one
		_, now := s.statusInput(v, gate.From(ctx))
		out.RaftServers, out.Node = now.GetRaftServers(), now.GetNode()
	}
	return out, nil
}

// statusInput returns the input for the search for problems, and a status that describes the control plane.
func (c *core) statusInput(v *raftfsm.View, who gate.Caller) (problem.Input, *tarnv1.ClusterStatus) {
	leader, addr, term := c.Cluster.Leader()
	out := &tarnv1.ClusterStatus{ClusterId: c.ClusterID, LeaderId: leader, LeaderAddress: addr, Term: term, AppliedIndex: v.Index(), AnsweredBy: c.NodeID, Version: c.Version}
	in := problem.Input{View: v, Who: who, Leads: c.checkLeading() == nil, Soft: c.Soft, Leases: c.Leases, Policy: c.Policy, Serving: c.serving(v, who)}
	in.Actions = c.adviser(v)
	if who.Grant != gate.Operator {
		return in, out
	}
	servers, _ := (&operators{core: c}).raftServers() // both are nil while the node is stopping
	out.Node, _ = c.Quorum.Node()
	if h := problem.RestingPeer(v, out.GetNode()); h != nil {
		out.Node.WaitsFor = h.GetName() + " is away for maintenance, and changes wait for it. Start it, or see `tarn runbook maintenance`"
	}
	out.RaftServers, out.ThirdVote = servers.GetServers(), c.Quorum.ThirdVote(v)
	in.Rules, in.Behind, in.OtherRules = c.Policies.Policy(), c.Behind(), c.OtherRules()
	in.Refused, in.Receivers, in.HeldOrders = c.refusals(v), receiversWithProgress(v), c.heldOrders
	in.Nodes, in.RenewEnded, in.ScrubWithin = c.Upkeep.nodes(), c.Upkeep.RenewEnded, c.Upkeep.ScrubWithin
	in.SignOfLife = c.silentHostsSign
	if c.Authority.CA == nil { // it renews nothing
		in.RenewEnded = 0
	}
	in.KeepsOldStates = func(hostID string, off time.Duration) bool {
		return off > maxClockGap || off > maxClockGap/2 && c.differingPeer(v, hostID) != ""
	}
	return in, out
}

// CountProblems returns an operator's counts of problems, and problem.Findings.Explained. Call it on the leader only.
func CountProblems(cfg Config) ([]*tarnv1.ProblemCount, map[tarnv1.ProblemKind]int) {
	found := operatorsSurvey(cfg, cfg.State.View(), forPeople)
	return found.status.GetProblemCounts(), found.Explained
}

// AllProblems returns every problem that GetStatus would count for an operator, the most important
// first. The caller must not change them. Call it on the leader only.
func AllProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	return slices.Clone(operatorsSurvey(cfg, v, forNotifier).All)
}

func operatorsSurvey(cfg Config, v *raftfsm.View, times reuse) *survey {
	found, _ := (&core{Config: cfg}).survey(context.Background(), v, anOperator, times) // that context never ends
	return found
}

// LeaderProblems returns the problem NO_LEADER if GetStatus on this node would show it to an operator.
func LeaderProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	in, out := (&core{Config: cfg}).statusInput(v, gate.Caller{}) // such a caller sees no other problem
	out.Node, _ = cfg.Quorum.Node()                               // nil while the node is stopping
	return problem.Find(in, out).All
}
