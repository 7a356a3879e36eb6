package api

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/observe"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// checkMachines counts control-plane nodes and hosts, and finds their problems.
func (t *tally) checkMachines() {
	if list, err := (&operators{core: t.core}).raftServers(); err == nil {
		t.out.RaftServers = list.GetServers()
		t.checkNodes()
	}
	t.checkQuorum()
	t.out.CommandVersion = t.view.CommandVersion()
	if wait := t.view.LeaseWait(); wait != 0 {
		t.out.LeaseWait = durationpb.New(wait)
	}
	for _, who := range t.Behind() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE, about: t.aboutCluster(), command: "tarn runbook upgrade"},
			"%s: until it is upgraded or removed the cluster stays at command version %d", who, t.out.CommandVersion)
	}
	t.checkPolicy()
	for h := range t.view.Hosts() {
		t.checkHost(h)
	}
}

// nodeSilence is the time without contact after which a control-plane node counts as down.
const nodeSilence = 10 * time.Second

// checkNodes adds a problem for each control-plane node that is down, since one more failure may cost
// the quorum.
func (t *tally) checkNodes() {
	for _, n := range t.out.GetRaftServers() {
		if !t.leads || n.GetLeader() || n.GetLastContact() != nil && n.GetLastContact().AsDuration() <= nodeSilence {
			continue
		}
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NODE_DOWN, about: aboutNode(n.GetId(), n.GetAddress()), command: "tarn operator raft remove " + n.GetId()}
		if n.GetLastContact() != nil {
			f.since = timestampOrNil(t.now.Add(-n.GetLastContact().AsDuration()))
		}
		t.addProblem(f, "control-plane node %s at %s is not heard of: start it, or let another take its place: `%s`", n.GetId(), n.GetAddress(), f.command)
	}
}

func (t *tally) checkHost(h *tarnv1.Host) {
	name, about := h.GetName(), aboutHost(h)
	if h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
		t.out.HostsDisabled++
	}
	if h.GetCapabilities()["nfs_server"] == "false" {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_NFS_SERVER, about: about, command: "systemctl enable --now nfs-server"},
			"host %s has no NFS server running: install nfs-kernel-server there, then `systemctl enable --now nfs-server`", name)
	}
	for _, held := range h.GetHeldSettings() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SETTING_HELD, about: about, command: "tarn host show " + name},
			"host %s goes on with %s %q: its configuration says %q; first %s", name, held.GetKey(), held.GetInForce(), held.GetConfigured(), held.GetFirst())
	}
	t.checkHeldOrders(h)
	seen, heard := t.Soft.Host(h.GetId())
	if h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
		if h.GetOffsite() { // only a missed RPO makes its absence a problem
			return
		}
		t.out.HostsDown++
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, about: about, since: h.GetUpdatedAt(), command: "tarn host failover " + name + " --dry-run"}
		if heard {
			f.since = timestampOrNil(seen.At)
		}
		t.addProblem(f, "host %s is down: start its agent; if it is lost for good, `tarn host replace %[1]s --by HOST` or `tarn host drain %[1]s` makes its replicas elsewhere", name)
		return
	}
	t.out.HostsUp++
	if since := t.unreachableAt(h); since != nil {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_UNREACHABLE, about: about, since: since, command: "tarn host show " + name},
			"host %s does not answer at %s: look at its agent and its network", name, h.GetGossipAddress())
	}
	if heard {
		t.checkHostReport(h, seen)
		for _, p := range h.GetPools() {
			t.checkPool(h, p, seen)
		}
	}
}

// checkHostReport finds the problems in a host's last report.
func (t *tally) checkHostReport(h *tarnv1.Host, seen *observe.HostSeen) {
	name := h.GetName()
	of := func(kind tarnv1.ProblemKind, command string) finding {
		return finding{kind: kind, about: aboutHost(h), command: command}
	}
	if seen.FenceTrouble != "" {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_FENCE_DEGRADED, "tarn runbook fence-class"),
			"the fence of host %s is weaker than configured: %s; see `tarn runbook fence-class`", name, seen.FenceTrouble)
	}
	if off := seen.At.Sub(seen.SentAt.AsTime()).Abs(); seen.SentAt != nil && off > time.Minute {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_CLOCKS_DIFFER, "timedatectl set-ntp true"),
			"the clocks of host %s and the leader differ by %s: `timedatectl set-ntp true` on both", name, off.Round(time.Second))
	}
	if end := seen.CertificateEnds; end != nil && end.AsTime().Sub(t.now) < 24*time.Hour {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_CERTIFICATE_ENDS, "tarn doctor"),
			"the certificate of host %s ends at %s: `tarn doctor` there says what to do", name, end.AsTime().Format(time.RFC3339))
	}
	if _, present := t.Soft.OtherLife(h.GetId(), t.now); present {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_TWO_LIVES, "tarn runbook two lives of one host"),
			"a copy of the running host %s runs beside it: see `tarn runbook two lives of one host`", name)
	}
	if text := seen.Gossip.GetError(); text != "" {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_GOSSIP_KEY_FAILED, "tarn operator gossip show"), "host %s cannot take the new gossip key: %s", name, text)
	}
	for _, p := range seen.Purges {
		if p.GetError() != "" {
			t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_PURGE_FAILED, "tarn replica divergent list --all"), "host %s cannot purge the divergent copy %d: %s", name, p.GetGuid(), p.GetError())
		}
	}
}

// PoolAway reports whether a pool of that health has left its off-site host, as rotated disks do.
func PoolAway(h *tarnv1.Host, health string) bool { return h.GetOffsite() && health == "UNAVAIL" }

func (t *tally) checkPool(h *tarnv1.Host, p *tarnv1.Pool, seen *observe.HostSeen) {
	report := seen.Pools[p.GetName()]
	about := &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_POOL, Id: h.GetId(), Name: h.GetName() + "#" + p.GetName()}
	free, total := report.GetFreeCapacityGib(), report.GetTotalCapacityGib()
	if health := report.GetHealth(); health != "" && health != "ONLINE" && !PoolAway(h, health) {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POOL_UNHEALTHY, about: about, since: timestampOrNil(seen.LostPools[p.GetName()]), command: "tarn doctor"},
			"pool %s of host %s is %s: `tarn doctor` there says what to do", p.GetName(), h.GetName(), health)
	}
	if _, lost := seen.PoolLost(p.GetName()); !lost && display.NearlyFull(p, free, total) {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POOL_NEARLY_FULL, about: about, command: "tarn runbook full pool"},
			"pool %s of host %s has %.1f of %.1f GiB free: see `tarn runbook full pool`", p.GetName(), h.GetName(), free, total)
	}
}

// checkLeftovers finds orphaned datasets, divergent copies and refused agents.
func (t *tally) checkLeftovers() {
	for h := range t.view.Hosts() {
		seen, ok := t.Soft.Host(h.GetId())
		if !ok {
			continue
		}
		for _, u := range seen.Unknown {
			if r, known := t.view.Replica(u.GetReplicaId()); (!known || r.GetHostId() != h.GetId()) && !hasPurgeOrder(t.view, u, h.GetId()) {
				t.out.Orphans++
			}
		}
		for _, c := range seen.Orphaned {
			if r, known := t.view.Replica(c.GetReplicaId()); !known || r.GetHostId() != h.GetId() {
				t.out.DivergentCopies++
			}
		}
	}
	if n := t.out.GetOrphans(); n > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS, about: t.aboutCluster(), command: "tarn host orphans list"},
			"hosts have %d datasets of replicas that are none any more: `tarn host orphans list` shows them, to be adopted or purged", n)
	}
	if n := t.out.GetDivergentCopies(); n > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, about: t.aboutCluster(), command: "tarn replica divergent list --all"},
			"%d divergent copies are kept, and may have writes that no replica has: `tarn replica divergent list --all` shows them, to be looked at and purged", n)
	}
	for _, h := range t.refusals(t.view) {
		t.out.HostsRefused++
		known, _ := t.view.Host(h.GetId())
		about := aboutHost(h)
		about.Name = cmp.Or(h.GetName(), known.GetName())
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED, about: about, command: "tarn runbook TarnHostRefused"},
			"the agent of host %s (%s) is refused: %s", about.GetName(), h.GetId(), h.GetRefused().GetReason())
	}
}
