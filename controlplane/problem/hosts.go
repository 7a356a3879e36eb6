package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/observe"
	"tarn/internal/display"
	"tarn/internal/reserved"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkMachines counts control-plane nodes and hosts, and finds their problems.
func (t *tally) checkMachines() {
	t.checkNodes()
	t.checkQuorum()
	t.out.CommandVersion = t.View.CommandVersion()
	if wait := t.View.LeaseWait(); wait != 0 {
		t.out.LeaseWait = durationpb.New(wait)
	}
	for _, who := range t.Behind {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE, about: t.aboutCluster(), command: "tarn runbook upgrade"},
			"the cluster stays at command version %d: %s. Upgrade or remove that node.", t.out.CommandVersion, who)
	}
	t.checkPolicy()
	t.checkNodesUpkeep()
	for h := range t.View.Hosts() {
		t.checkHost(h)
		t.checkWays(h)
	}
	t.checkNFSPorts()
}

func (t *tally) checkHost(h *tarnv1.Host) {
	name, about := h.GetName(), aboutHost(h)
	if h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED || h.GetEvacuated() {
		t.out.HostsDisabled++
	}
	if h.GetCapabilities()["nfs_server"] == "false" {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_NFS_SERVER, about: about, command: "systemctl enable --now nfs-server"},
			"host %s cannot export shares: it has no NFS server running. Install nfs-kernel-server there, and run `systemctl enable --now nfs-server`.", name)
	}
	for _, held := range h.GetHeldSettings() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SETTING_HELD, about: about, command: "tarn host show " + name},
			"host %s goes on with %s %q: its configuration says %q, which cannot take effect yet. First %s.", name, held.GetKey(), held.GetInForce(), held.GetConfigured(), held.GetFirst())
	}
	t.checkHeldOrders(h)
	t.checkIntegrity(h)
	for _, p := range h.GetPools() {
		t.checkDecryptingSends(h, p.GetName())
	}
	seen, heard := t.Soft.Host(h.GetId())
	if h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
		if !h.GetOffsite() { // only a missed RPO makes its absence a problem
			t.addHostDown(h)
		}
		return
	}
	t.out.HostsUp++
	if heard && !seen.Unreachable.IsZero() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_UNREACHABLE, about: about, since: timestampOrNil(seen.Unreachable), command: "tarn host show " + name},
			"host %s does not answer: the leader cannot reach it at %s. Check its agent and its network.", name, h.GetGossipAddress())
	}
	if heard {
		t.checkHostReport(h, seen)
		for _, p := range h.GetPools() {
			t.checkPool(h, p, seen)
		}
	}
}

func (t *tally) addHostDown(h *tarnv1.Host) {
	t.out.HostsDown++
	f, name, alone := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, about: aboutHost(h), since: h.GetUpdatedAt()}, h.GetName(), ""
	if t.followsFromZone(f) { // this spares a large fleet the dry run for each host
		return
	}
	if seen, heard := t.Soft.Host(h.GetId()); heard {
		f.since = timestampOrNil(seen.At)
	}
	if zone := h.GetAvailabilityZone(); len(t.zones[zone]) == 1 && zone != name {
		alone = " Zone " + zone + " has no other host."
	}
	var advice string
	if advice, f.command = t.whyLockedOut(h); advice != "" {
		t.addProblem(f, "host %s is down: %s.%s", name, advice, alone)
		return
	}
	if sign := t.signOfLife(h); sign != nil {
		advice, f.command = display.SignOfLife(sign), "tarn doctor"
	} else {
		advice, f.command = t.remedyOfDownHost(h)
	}
	t.addProblem(f, "host %s is down: its agent has stopped reporting.%s %s.", name, alone, advice)
}

// signOfLife returns the evidence that one of these hosts is silent but not off, or nil. Only operators get it.
func (t *tally) signOfLife(hosts ...*tarnv1.Host) *tarnv1.SignOfLife {
	if t.SignOfLife == nil {
		return nil
	}
	for _, h := range hosts {
		if sign := t.SignOfLife(h.GetId()); sign != nil {
			return sign
		}
	}
	return nil
}

// checkHostReport finds the problems in a host's last report.
func (t *tally) checkHostReport(h *tarnv1.Host, seen *observe.HostSeen) {
	name := h.GetName()
	of := func(kind tarnv1.ProblemKind, command string) finding {
		return finding{kind: kind, about: aboutHost(h), command: command}
	}
	t.checkDisk(seen.SystemDisk, aboutHost(h), "host "+name)
	if e := seen.FenceFailure; e != nil {
		f, state := of(tarnv1.ProblemKind_PROBLEM_KIND_FENCE_FAILED, "tarn runbook TarnFenceFailed"), "That is over, but can happen again"
		if f.since = e.GetAt(); e.GetLasts() {
			state = "It may still take writes"
		}
		t.addProblem(f, "host %s could not stop %s at the end of its lease: %s. %s. See `%s`.", name, e.GetDataset(), ended(e.GetError()), state, f.command)
	}
	if seen.FenceTrouble != "" {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_FENCE_DEGRADED, "tarn runbook fence-class"),
			"the fence of host %s is weaker than configured: %s. See `tarn runbook fence-class`.", name, ended(seen.FenceTrouble))
	}
	if off := seen.At.Sub(seen.SentAt.AsTime()).Abs(); seen.SentAt != nil && off > time.Minute {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_CLOCKS_DIFFER, "timedatectl set-ntp true"),
			"the clocks of host %s and the leader differ by %s: %s. Run `timedatectl set-ntp true` on both.", name, display.ShortDuration(off.Round(time.Second)), t.clockEffect(h, off))
	}
	if end := seen.CertificateEnds; end != nil && end.AsTime().Sub(t.now) < 24*time.Hour {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_CERTIFICATE_ENDS, "tarn doctor"),
			"the certificate of host %s ends at %s: it has not been renewed. Run `tarn doctor` there.", name, end.AsTime().Format(time.RFC3339))
	}
	if b := seen.OverdueBackup; b != nil {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_BACKUP_OVERDUE, "tarn doctor"),
			"off-site host %s has got no control-plane backup since %s: %s. Run `tarn doctor` there.", name, display.Stamp(b.GetSince()), ended(b.GetError()))
	}
	if _, present := t.Soft.OtherLife(h.GetId(), t.now); present {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_TWO_LIVES, "tarn runbook two lives of one host"),
			"host %s runs twice: a copy of the running machine was started beside it. See `tarn runbook two lives of one host`.", name)
	}
	if text := seen.Gossip.GetError(); text != "" {
		t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_GOSSIP_KEY_FAILED, "tarn operator gossip show"), "host %s cannot take the new gossip key: %s. See `tarn operator gossip show`.", name, ended(text))
	}
	for _, p := range seen.Purges {
		if p.GetError() != "" {
			t.addProblem(of(tarnv1.ProblemKind_PROBLEM_KIND_PURGE_FAILED, "tarn replica divergent list --all"),
				"host %s cannot purge the divergent copy %d: %s. The host tries again when the cause is gone.", name, p.GetGuid(), ended(p.GetError()))
		}
	}
}

// PoolAway reports whether a pool of that health has left its host as rotated disks do, which is no problem.
func PoolAway(v *raftfsm.View, h *tarnv1.Host, pool, health string) bool {
	return health == "UNAVAIL" && (h.GetOffsite() || v.OnlyLocalCopies(h.GetId(), pool))
}

func (t *tally) checkPool(h *tarnv1.Host, p *tarnv1.Pool, seen *observe.HostSeen) {
	report := seen.Pools[p.GetName()]
	about := aboutPool(h, p.GetName())
	free, total := report.GetFreeCapacityGib(), report.GetTotalCapacityGib()
	if health := report.GetHealth(); health != "" && health != "ONLINE" && !PoolAway(t.View, h, p.GetName(), health) {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POOL_UNHEALTHY, about: about, since: timestampOrNil(seen.LostPools[p.GetName()]), command: "tarn doctor"},
			"pool %s of host %s is not healthy: ZFS reports it as %s. Run `tarn doctor` there.", p.GetName(), h.GetName(), health)
	}
	t.checkShortages(h, about, report)
	if _, lost := seen.PoolLost(p.GetName()); !lost && display.NearlyFull(p, free, total) {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POOL_NEARLY_FULL, about: about, command: "tarn runbook full pool"},
			"pool %s of host %s is nearly full: it has %.1f of %.1f GiB free%s. See `tarn runbook full pool`.",
			p.GetName(), h.GetName(), free, total, reservationsFact(h, report))
	}
}

// reservationsFact returns a clause that names the reservations of a pool, or "".
func reservationsFact(h *tarnv1.Host, report *tarnv1.PoolReport) string {
	if advice := reserved.Advice(report.GetReservations(), h.GetName()); advice != "" {
		return "; " + advice
	}
	return ""
}

// checkLeftovers finds orphaned datasets, divergent copies and refused agents.
func (t *tally) checkLeftovers() {
	foreign := "" // a pool with a copy of a share that the cluster does not know
	for h := range t.View.Hosts() {
		seen, ok := t.Soft.Host(h.GetId())
		if !ok {
			continue
		}
		others := map[string]bool{} // the shares of those copies
		for _, u := range seen.Unknown {
			if r, known := t.View.Replica(u.GetReplicaId()); (!known || r.GetHostId() != h.GetId()) && !HasPurgeOrder(t.View, u, h.GetId()) {
				t.out.Orphans++
				if _, known := t.View.Share(u.GetShareId()); !known && !u.GetPrimary() {
					foreign, others[u.GetShareId()] = h.GetName()+"#"+u.GetPool(), true
				}
			}
		}
		for _, c := range seen.Orphaned {
			if r, known := t.View.Replica(c.GetReplicaId()); (!known || r.GetHostId() != h.GetId()) && !others[cmp.Or(c.GetGroupId(), c.GetShareId())] {
				t.out.DivergentCopies++
				t.noteDivergent(h.GetId(), c)
			}
		}
	}
	if n := t.out.GetOrphans(); foreign != "" {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS, about: t.aboutCluster(), command: "tarn recover --from " + foreign}
		t.addProblem(f, "hosts have %s, which may be the only backup of a lost server: `%s` lists the copies there. `tarn host orphans list` has all.",
			display.Plural(int(n), "orphaned dataset"), f.command)
	} else if n > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS, about: t.aboutCluster(), command: "tarn host orphans list"},
			"hosts have %s: the cluster no longer knows these replicas. Run `tarn host orphans list`, and adopt or purge each.", display.Plural(int(n), "orphaned dataset"))
	}
	t.checkDivergent()
	t.checkPruned()
	t.checkRoutineCopies()
	for _, h := range t.Refused {
		t.out.HostsRefused++
		known, _ := t.View.Host(h.GetId())
		about := aboutHost(h)
		about.Name = cmp.Or(h.GetName(), known.GetName())
		if h.GetRefused().GetTooOld() {
			t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE, about: about, command: "tarn runbook upgrade"},
				"the agent of host %s is refused, since %s.", about.GetName(), h.GetRefused().GetReason())
			continue
		}
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED, about: about, command: "tarn runbook TarnHostRefused"},
			"the agent of host %s (%s) is refused: %s. See `tarn runbook TarnHostRefused`.", about.GetName(), h.GetId(), ended(h.GetRefused().GetReason()))
	}
}

// noteDivergent remembers the newest divergent copy that needs a person. Those of a backup, and mended and pruned ones, are
// only history.
func (t *tally) noteDivergent(hostID string, c *tarnv1.DivergentCopy) {
	if c.GetPruned() && t.now.Sub(c.GetCreatedAt().AsTime()) < prunedFor {
		t.pruned = append(t.pruned, c)
	}
	if pool, _, _ := strings.Cut(c.GetDataset(), "/"); c.GetBackup() || c.GetPruned() || c.GetReason() == tarnv1.DivergentReason_DIVERGENT_REASON_DAMAGED {
		t.routine[hostPool{hostID, pool}] += c.GetUsedBytes()
		t.routineCopies++
		return
	}
	if t.divergents++; t.divergent == nil || c.GetCreatedAt().AsTime().After(t.divergent.GetCreatedAt().AsTime()) {
		t.divergent = c
	}
}

// checkDivergent adds one problem for all divergent copies. It begins anew with each new copy, so that this is
// announced.
func (t *tally) checkDivergent() {
	n := t.divergents
	if n == 0 {
		return
	}
	origin := "a share or group member that no longer exists"
	if s, ok := t.View.Share(t.divergent.GetShareId()); ok {
		origin = t.shareText(s)
	}
	const list = "tarn replica divergent list --all"
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, about: t.aboutCluster(), since: t.divergent.GetCreatedAt(), command: list}
	t.addProblem(f, "%s. Run `%s`, save the files that you need, and purge.%s", divergentFact(n, origin), list, routineFact(t.routineCopies))
}

func divergentFact(n int, origin string) string {
	if n == 1 {
		return "1 divergent copy may have writes that no replica has: it is from " + origin
	}
	return fmt.Sprint(n, " divergent copies may have writes that no replica has: the newest is from ", origin)
}

// routineFact accounts for the other rows of the list of divergent copies.
func routineFact(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(" The list has %d more, of backups, mends or pruning; those are only history.", n)
}

// clockEffect returns the consequence of a host's clock, which differs from the leader's by off.
func (t *tally) clockEffect(h *tarnv1.Host, off time.Duration) string {
	if t.KeepsOldStates(h.GetId(), off) {
		return "one of them is wrong, so the host removes no snapshots by age"
	}
	return "one of them is wrong"
}

// checkShortages adds a problem for a pool, and for each quota in it, that snapshots keep short of space.
func (t *tally) checkShortages(h *tarnv1.Host, about *tarnv1.ProblemResource, report *tarnv1.PoolReport) {
	for _, s := range report.GetShortages() {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SPACE_SHORT, about: about, command: "tarn runbook full pool"}
		place, remedy := "pool "+report.GetName(), "Add space"
		if advice := reserved.Advice(report.GetReservations(), h.GetName()); advice != "" {
			remedy = "Besides, " + advice + ". Do that"
		}
		if s.GetDataset() != "" {
			place, remedy = "the quota of "+display.ShellWord(s.GetDataset()), "Replace the quota by a refquota"
			f.about = &tarnv1.ProblemResource{Kind: about.GetKind(), Id: about.GetId(), Name: h.GetName() + "#" + s.GetDataset()}
		}
		t.addProblem(f, "%s on host %s has only %s free: snapshots take %s, and tarn may not remove them, since no copy has reported them or they are in use. %s, or see `%s`.",
			place, h.GetName(), display.Bytes(s.GetFreeBytes()), display.Bytes(s.GetSnapshotBytes()), remedy, f.command)
	}
}

// checkHeldOrders adds a problem if orders wait on an off-site host, since an intruder may have given them.
// Deleted snapshots are routine, and do not count.
func (t *tally) checkHeldOrders(h *tarnv1.Host) {
	all := slices.DeleteFunc(t.HeldOrders(t.View, h), func(o *tarnv1.HeldOrder) bool { return o.GetKind() == tarnv1.HeldOrderKind_HELD_ORDER_KIND_SNAPSHOT })
	if len(all) > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ORDER_HELD, about: aboutHost(h), command: "tarn runbook held order"},
			"off-site host %s holds back orders to destroy data: %s. Run `tarn offsite list` there to see all of them.", h.GetName(), display.HeldOrders(all))
	}
}

// HasPurgeOrder reports whether the host has already been ordered to destroy the data of u.
func HasPurgeOrder(v *raftfsm.View, u *tarnv1.UnknownReplica, hostID string) bool {
	o, stands := v.Removal(u.GetReplicaId())
	return stands && o.GetHostId() == hostID
}
