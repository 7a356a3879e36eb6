package problem

import (
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// nodeSilence is the time without contact after which a control-plane node counts as down.
const nodeSilence = 10 * time.Second

// checkNodes adds a problem for each control-plane node that is down, since one more failure may cost
// the quorum.
func (t *tally) checkNodes() {
	for _, n := range t.out.GetRaftServers() {
		if !t.Leads || n.GetLeader() || n.GetLastContact() != nil && n.GetLastContact().AsDuration() <= nodeSilence {
			continue
		}
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NODE_DOWN, about: aboutNode(n.GetId(), n.GetAddress()), command: "tarn operator raft remove " + n.GetId()}
		if n.GetLastContact() != nil {
			f.since = timestampOrNil(t.now.Add(-n.GetLastContact().AsDuration()))
		}
		t.addProblem(f, "the control-plane node at %s does not answer the leader. Start it, or run `tarn operator raft remove %s` and add another.",
			n.GetAddress(), display.ShellWord(n.GetAddress()))
	}
}

// checkNodeVersion adds a problem if a node cannot apply the cluster's log.
func (t *tally) checkNodeVersion(n NodeUpkeep) {
	if !t.isTooOld(n) {
		return
	}
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE, about: aboutNode(n.ID, n.Address), command: "tarn runbook upgrade"}
	t.addProblem(f, "the node at %s is too old to take part: it knows command version %d, and the cluster is at %d. "+
		"Upgrade tarn there; it then joins by itself.", n.Address, n.CommandVersion, t.View.CommandVersion())
}

func (t *tally) isTooOld(n NodeUpkeep) bool {
	return n.CommandVersion != 0 && n.CommandVersion < t.View.CommandVersion()
}

// checkQuorum adds a problem if this node runs without its peer after a takeover.
func (t *tally) checkQuorum() {
	other := t.out.GetNode().GetOther()
	if other.GetSaidOffAt() == nil || t.out.GetNode().GetWaitsFor() != "" {
		return
	}
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NODE_DOWN, about: aboutNode(other.GetId(), other.GetName()), since: other.GetSaidOffAt()}
	switch {
	case t.isTooOld(FindNode(t.Nodes, other.GetId())):
		f.command = "tarn runbook upgrade"
		t.addProblem(f, "this server goes on without %s: it gets no vote before its upgrade. See `%s`.", other.GetName(), f.command)
	case other.GetSignOfLife() != nil:
		f.command = "tarn doctor"
		t.addProblem(f, "this server goes on without %s, and both may take writes. %s.", other.GetName(), display.SignOfLife(other.GetSignOfLife()))
	default:
		f.command = "tarn setup --invite --lost " + other.GetName()
		t.addProblem(f, "this server goes on without %s: it was said to be off, and joins by itself when it is back. If it is lost for good, run `%s`.", other.GetName(), f.command)
	}
}

// checkLeader adds a problem if the control plane has no leader or is waiting for another node.
func (t *tally) checkLeader() {
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_LEADER, about: t.aboutCluster(), command: "tarn runbook lost quorum"}
	if other := t.out.GetNode().GetOther(); other.GetSignOfLife() != nil {
		f.command = "tarn doctor"
	} else if other.GetSilent() {
		f.command = "tarn takeover --" + other.GetName() + "-is-off"
	}
	switch waits := t.out.GetNode().GetWaitsFor(); {
	case RestingPeer(t.View, t.out.GetNode()) != nil:
	case waits != "":
		t.addProblem(f, "%s", waits)
	case t.out.GetLeaderId() == "":
		t.addProblem(f, "no control-plane node leads: fewer than a majority of them reach each other. Start the missing nodes, or see `%s`.", f.command)
	}
}

// checkReceivers adds a problem for each receiver whose deliveries keep failing.
func (t *tally) checkReceivers() {
	for _, r := range t.Receivers {
		if r.GetFailingSince() == nil {
			continue
		}
		f := finding{
			kind: tarnv1.ProblemKind_PROBLEM_KIND_RECEIVER_FAILING, since: r.GetFailingSince(), command: "tarn notify test " + r.GetName(),
			about: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_RECEIVER, Id: r.GetId(), Name: r.GetName()},
		}
		t.addProblem(f, "notifications do not reach receiver %s: %s. Run `%s` when that is repaired.", r.GetName(), ended(r.GetError()), f.command)
	}
}
