package api

import (
	"context"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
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
	in, out := s.statusInput(v, gate.From(ctx))
	problem.Fill(in, out)
	return out, nil
}

// statusInput returns the input for the search for problems, and a status that describes the control plane.
func (c *core) statusInput(v *raftfsm.View, who gate.Caller) (problem.Input, *tarnv1.ClusterStatus) {
	leader, addr, term := c.Cluster.Leader()
	out := &tarnv1.ClusterStatus{ClusterId: c.ClusterID, LeaderId: leader, LeaderAddress: addr, Term: term, AppliedIndex: v.Index(), AnsweredBy: c.NodeID, Version: c.Version}
	in := problem.Input{View: v, Who: who, Leads: c.checkLeading() == nil, Soft: c.Soft, Leases: c.Leases, Policy: c.Policy, Serving: c.serving(v, who)}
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

// CountProblems is problem.Count for an operator. Call it on the leader only.
func CountProblems(cfg Config) ([]*tarnv1.ProblemCount, map[tarnv1.ProblemKind]int) {
	return problem.Count((&core{Config: cfg}).statusInput(cfg.State.View(), gate.Caller{Grant: gate.Operator}))
}

// AllProblems returns every problem that GetStatus would count for an operator, the most important
// first. Call it on the leader only.
func AllProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	return problem.All((&core{Config: cfg}).statusInput(v, gate.Caller{Grant: gate.Operator}))
}

// LeaderProblems returns the problem NO_LEADER if GetStatus on this node would show it to an operator.
func LeaderProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	in, out := (&core{Config: cfg}).statusInput(v, gate.Caller{}) // such a caller sees no other problem
	out.Node, _ = cfg.Quorum.Node()                               // nil while the node is stopping
	return problem.All(in, out)
}
