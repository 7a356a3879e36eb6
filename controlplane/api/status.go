package api

import (
	"cmp"
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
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
	leader, addr, term := s.Cluster.Leader()
	out := &tarnv1.ClusterStatus{
		ClusterId: s.ClusterID, LeaderId: leader, LeaderAddress: addr, Term: term,
		AppliedIndex: v.Index(), AnsweredBy: s.NodeID, Version: s.Version,
	}
	who := gate.From(ctx)
	t := tally{core: s.core, view: v, out: out, operator: who.IsOperator(), who: who, serving: s.serving(v, who)}
	switch who.Grant {
	case gate.Operator:
		t.machines()
		t.shares(v.Shares())
		t.leftovers()
	case gate.Reader, gate.Member:
		t.shares(v.SharesOfProject(who.Project))
	}
	out.Problems = t.problems.list()
	return out, nil
}

// tally fills a status.
type tally struct {
	*core
	view *raftfsm.View
	out  *tarnv1.ClusterStatus
	// operator may read what agents say in their own words.
	operator bool
	who      gate.Caller
	// serving says whether a share is served.
	serving  func(*tarnv1.Share) *tarnv1.Serving
	problems problems
	unserved unserved
}

// problem adds a sentence of no weight of its own.
func (t *tally) problem(format string, args ...any) { t.problems.add(inError, format, args...) }

func (t *tally) machines() {
	if list, err := (&operators{core: t.core}).raftServers(); err == nil {
		t.out.RaftServers = list.GetServers()
		t.silentNodes()
	}
	t.quorum()
	t.out.CommandVersion = t.view.CommandVersion()
	if wait := t.view.LeaseWait(); wait != 0 {
		t.out.LeaseWait = durationpb.New(wait)
	}
	for _, who := range t.Behind() {
		t.problems.add(upgradeDue, "%s: until it is upgraded or removed the cluster stays at command version %d", who, t.out.CommandVersion)
	}
	t.rules()
	for h := range t.view.Hosts() {
		switch {
		case h.GetState() == tarnv1.HostState_HOST_STATE_DOWN:
			t.out.HostsDown++
			t.problems.add(hostDown, "host %s is down: start its agent; if it is lost for good, `tarn host replace %[1]s --by HOST` or `tarn host drain %[1]s` makes its replicas elsewhere", h.GetName())
		case t.unreachableAt(h) != nil:
			t.out.HostsUp++
			t.problems.add(hostDown, "host %s does not answer at %s: look at its agent and its network", h.GetName(), h.GetGossipAddress())
		default:
			t.out.HostsUp++
		}
		t.findings(h)
		for _, held := range h.GetHeldSettings() {
			t.problem("host %s goes on with %s %q: its configuration says %q; first %s", h.GetName(), held.GetKey(), held.GetInForce(), held.GetConfigured(), held.GetFirst())
		}
		if h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
			t.out.HostsDisabled++
		}
	}
}

// findings are what `tarn doctor` would find on a host that runs.
func (t *tally) findings(h *tarnv1.Host) {
	if h.GetCapabilities()["nfs_server"] == "false" {
		t.problem("host %s has no NFS server running: install nfs-kernel-server there, then `systemctl enable --now nfs-server`", h.GetName())
	}
	seen, ok := t.Soft.Host(h.GetId())
	if !ok || h.GetState() != tarnv1.HostState_HOST_STATE_UP {
		return
	}
	for _, p := range h.GetPools() {
		if health := seen.Pools[p.GetName()].GetHealth(); health != "" && health != "ONLINE" {
			t.problem("pool %s of host %s is %s: `tarn doctor` there says what to do", p.GetName(), h.GetName(), health)
		}
	}
	if seen.FenceTrouble != "" {
		t.problem("the fence of host %s is weaker than configured: %s; see `tarn runbook fence-class`", h.GetName(), seen.FenceTrouble)
	}
	if off := seen.At.Sub(seen.SentAt.AsTime()).Abs(); seen.SentAt != nil && off > time.Minute {
		t.problem("the clocks of host %s and the leader differ by %s: `timedatectl set-ntp true` on both", h.GetName(), off.Round(time.Second))
	}
	if end := seen.CertificateEnds; end != nil && time.Until(end.AsTime()) < 24*time.Hour {
		t.problem("the certificate of host %s ends at %s: `tarn doctor` there says what to do", h.GetName(), end.AsTime().Format(time.RFC3339))
	}
}

// nodeSilence is how long the leader may hear nothing of a control-plane node.
const nodeSilence = 10 * time.Second

// silentNodes tells of control-plane nodes that are down: with one more a majority may be gone.
func (t *tally) silentNodes() {
	if t.leading() != nil {
		return // only the leader hears them
	}
	for _, n := range t.out.GetRaftServers() {
		if !n.GetLeader() && (n.GetLastContact() == nil || n.GetLastContact().AsDuration() > nodeSilence) {
			t.problems.add(hostDown, "control-plane node %s at %s is not heard of: start it, or let another take its place: `tarn operator raft remove %s`", n.GetId(), n.GetAddress(), n.GetId())
		}
	}
}

func (t *tally) shares(all iter.Seq[*tarnv1.Share]) {
	now := time.Now()
	for s := range all {
		t.share(s)
		for _, r := range t.view.ReplicasOfShare(s.GetId()) {
			t.replica(s, r, now)
		}
	}
	t.outages()
}

func (t *tally) share(s *tarnv1.Share) {
	t.out.Shares++
	if raftfsm.MayStand(s) {
		t.out.SharesServedInIsolation++
	}
	t.serve(s)
	t.awaited(s)
	t.lost(s)
	if n := len(raftfsm.Undecided(s)); n > 0 {
		t.problems.add(undecidedData, "share %s (%s): after the restore a host has newer data of it in %d replicas that the state does not know, and nobody may write: tarn replica unknown list", s.GetName(), s.GetId(), n)
	}
	if p := s.GetFencing().GetPreparing(); s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING || p != nil && !p.GetCancelled() {
		t.out.PromotionsRunning++
	}
	switch t.view.ShareStatus(s) {
	case tarnv1.Status_STATUS_AVAILABLE:
		t.out.SharesAvailable++
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING:
		t.out.SharesError++
		t.problem("share %s (%s) is in error", s.GetName(), s.GetId())
	case tarnv1.Status_STATUS_MANAGE_ERROR:
		t.out.SharesError++
		t.problem("share %s (%s) cannot be managed as it is; its replica's error says why", s.GetName(), s.GetId())
	case tarnv1.Status_STATUS_UNMANAGE_ERROR:
		t.out.SharesError++
		t.problem("share %s (%s) cannot be unmanaged as it is; its replica's error says why", s.GetName(), s.GetId())
	}
}

// leftovers are what hosts have beside the replicas of the state.
func (t *tally) leftovers() {
	var orphans, copies int32
	for h := range t.view.Hosts() {
		seen, ok := t.Soft.Host(h.GetId())
		if !ok {
			continue
		}
		for _, u := range seen.Unknown {
			if r, known := t.view.Replica(u.GetReplicaId()); (!known || r.GetHostId() != h.GetId()) && !ordered(t.view, u, h.GetId()) {
				orphans++
			}
		}
		for _, c := range seen.Orphaned {
			if r, known := t.view.Replica(c.GetReplicaId()); !known || r.GetHostId() != h.GetId() {
				copies++
			}
		}
	}
	t.out.Orphans, t.out.DivergentCopies = orphans, t.out.GetDivergentCopies()+copies
	if t.out.GetOrphans() > 0 {
		t.problems.add(keptAside, "hosts have %d datasets of replicas that are none any more: `tarn host orphans list` shows them, to be adopted or purged", orphans)
	}
	if t.out.GetDivergentCopies() > 0 {
		t.problems.add(keptAside, "%d divergent copies are kept, with writes that no replica has: `tarn replica divergent list --all` shows them, to be looked at and purged", t.out.GetDivergentCopies())
	}
	for _, h := range t.refusals(t.view) {
		t.out.HostsRefused++
		name := cmp.Or(h.GetName(), nameOf(t.view, h.GetId()))
		t.problems.add(hostRefused, "the agent of host %s (%s) is refused: %s", name, h.GetId(), h.GetRefused().GetReason())
	}
}

func nameOf(v *raftfsm.View, hostID string) string {
	h, _ := v.Host(hostID)
	return h.GetName()
}

func (t *tally) replica(s *tarnv1.Share, r *tarnv1.Replica, now time.Time) {
	t.out.Replicas++
	t.out.DivergentCopies += int32(len(r.GetDivergentCopies()))
	switch r.GetReplicaState() {
	case tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
		t.out.ReplicasActive++
		return
	case tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		t.out.ReplicasInSync++
	case tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC:
		t.out.ReplicasOutOfSync++
	case tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		t.out.ReplicasError++
		e := r.GetError()
		if !t.operator {
			e = forUsers(e)
		}
		t.problem("replica %s of share %s is in error: %s", r.GetId(), s.GetName(), e.GetMessage())
	case tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED:
		return
	}
	if t.leading() != nil {
		return // nothing is heard here
	}
	seen := t.Soft.Following(r, s.GetFencing().GetOwnerReplicaId(), now)
	if seen.GetLag() == nil || r.GetStatus() == tarnv1.Status_STATUS_DELETING {
		return
	}
	lag := seen.GetLag().AsDuration()
	if lag > t.out.GetWorstLag().AsDuration() {
		t.out.WorstLag, t.out.WorstLagReplicaId = durationpb.New(lag), r.GetId()
	}
	if rpo := assignment.RPO(s); lag > rpo {
		t.out.MissedRpo++
		t.problems.add(rpoMissed, "replica %s of share %s lags %s, its type promises %s", r.GetId(), s.GetName(), lag.Round(time.Millisecond), rpo)
	}
}
