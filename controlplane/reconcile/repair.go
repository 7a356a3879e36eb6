package reconcile

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// repairsAtOnce limits the first transfers of spares and of moved copies that one host sends or receives.
	repairsAtOnce = 2
	// settleTime is how long a host that has returned still counts as silent. After a large outage the hosts return one
	// by one, and the last ones must not get spares.
	settleTime = time.Minute
)

var errManySilent = errors.New("more than half of the hosts are silent, or have only just returned")

// movable reports whether tarn may add spares to the share, and move its copies by itself.
func (l *layout) movable() bool {
	return l.share.hasSecondaries() && !raftfsm.IsBackup(l.share.Share)
}

// mayGrow reports whether the share can get a replica now.
func (l *layout) mayGrow() bool {
	return !l.share.GetIsSoftDeleted() && !l.promoting() && l.view.ShareStatus(l.share.Share) == tarnv1.Status_STATUS_AVAILABLE
}

// writtenOff reports whether a lost replica no longer counts for tarn:replicas: it has a spare, or is due for one.
func (l *layout) writtenOff(rep *tarnv1.Replica) bool {
	if rep == l.owner || !l.lost(rep) || !l.movable() {
		return false
	}
	if l.spareFor(rep) != nil {
		return true
	}
	host, after := l.hostForDrain(rep.GetHostId()), extraspec.RepairAfter(l.share.GetExtraSpecs())
	if raftfsm.WantedReplicas(l.share.Share) == 0 || after == 0 || host.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED || host.GetEvacuated() {
		return false
	}
	if since, lost := l.poolLost(rep); lost {
		return l.obs.Now.Sub(since) >= after
	}
	return host.GetState() == tarnv1.HostState_HOST_STATE_DOWN && !l.obs.Heard(host.GetId()) && !l.within(host.GetUpdatedAt(), after)
}

func (l *layout) spareFor(rep *tarnv1.Replica) *tarnv1.Replica {
	return l.find(func(o *tarnv1.Replica) bool { return o.GetSpareFor() == rep.GetId() })
}

// replenish returns the step for a share that has fewer replicas than tarn:replicas asks for. A replica that a living
// host is deleting still counts, since it occupies its pool and its quota.
func (l *layout) replenish() (_ step, due bool) {
	wanted, has := raftfsm.WantedReplicas(l.share.Share), len(l.staying())
	for _, rep := range l.share.atHome() {
		if raftfsm.IsGoing(rep) && !l.lost(rep) || slices.Contains(l.home, rep) && l.leaves(rep) && l.heir(rep) == nil {
			has++
		}
	}
	// The replicas of a writable share come in pairs, so it waits until both deleted ones are gone.
	if has >= wanted || !l.mayGrow() || raftfsm.Mirrored(l.share.Share) && len(l.share.replicas) > 1 {
		return step{}, false
	}
	w := wish{replica: &tarnv1.Replica{}}
	if l.ordinary() >= wanted {
		w.old = cmp.Or(l.find(func(rep *tarnv1.Replica) bool { return l.writtenOff(rep) && l.spareFor(rep) == nil }), l.find(l.writtenOff))
		if w.replica.SpareFor = w.old.GetId(); w.old == nil || l.lost(l.owner) {
			return step{}, false
		}
		if l.manySilent() {
			return step{old: w.old, why: errManySilent}, true
		}
	}
	return l.stepTo(w), true
}

// spreadOut returns the step that moves a copy to a zone of its own, if tarn has put two replicas into one.
func (l *layout) spreadOut() (_ step, due bool) {
	staying := l.staying()
	if countZones(staying) >= min(l.owedZones(), len(staying)) || !l.mayMove() || l.manySilent() {
		return step{}, false
	}
	for _, rep := range slices.Backward(staying) { // the newest has the least history
		if rep == l.owner || !l.good(rep) || !inZone(l.beside(rep), rep.GetAvailabilityZone()) {
			continue
		}
		w := l.moveOf(rep)
		if w.freeZone = true; rep.GetSpareFor() != "" { // the host of the lost copy may be about to return, too
			w.avoid = func(hostID string) bool { return !l.steady(hostID) }
		}
		return l.stepTo(w), true
	}
	return step{}, false
}

// mayMove reports whether one of the share's copies may begin to move.
func (l *layout) mayMove() bool {
	return l.movable() && l.mayGrow() && l.good(l.owner) &&
		!slices.ContainsFunc(l.home, func(rep *tarnv1.Replica) bool { return l.leaves(rep) || rep.GetMovesFrom() != "" })
}

func (l *layout) moveOf(rep *tarnv1.Replica) wish {
	return wish{old: rep, replica: &tarnv1.Replica{MovesFrom: rep.GetId(), SpareFor: rep.GetSpareFor()}}
}

// stepTo returns the step that fulfils a wish. While the round hands out repairs, it looks for a host that is not busy,
// in a zone that is no worse.
func (l *layout) stepTo(w wish) step {
	at, err := l.choose(w)
	if err == nil && l.repairing && l.busy(at.HostID) {
		avoid := w.avoid
		w.freeZone = w.freeZone || !inZone(l.beside(w.old), at.Zone)
		w.avoid = func(hostID string) bool { return l.busy(hostID) || avoid != nil && avoid(hostID) }
		at, err = l.choose(w)
	}
	if err != nil {
		return step{old: w.old, why: err, stuck: true}
	}
	return step{action: actCreate, old: w.old, site: at}
}

// surplus reports whether rep is an extra replica that the share no longer needs. A spare stays until the other
// replicas have been well for some time, so that a host that comes and goes causes only one full transfer.
func (l *layout) surplus(rep *tarnv1.Replica) bool {
	if !raftfsm.IsExtra(rep) || rep == l.owner || l.lost(rep) || rep.GetLaunchedAt() != nil && !l.settled(rep) {
		return false
	}
	others := l.all(func(o *tarnv1.Replica) bool {
		return o != rep && !l.leaves(o) && l.good(o) && (raftfsm.IsExtra(o) || l.steady(o.GetHostId()))
	})
	return l.abandoned(rep) || !l.succeeds(rep) && l.covers(others, rep)
}

// succeeds reports whether an extra replica is about to take the place of another for good.
func (l *layout) succeeds(rep *tarnv1.Replica) bool {
	drained, lost := l.at(rep.GetMetadata()[schedule.ReplacesKey]), l.share.replica(rep.GetSpareFor())
	return rep.GetMovesFrom() != "" || drained != nil && l.leaves(drained) ||
		lost != nil && raftfsm.IsGoing(lost) && raftfsm.WantedReplicas(l.share.Share) == 0
}

// settled reports whether a copy follows the present owner, so that it has put aside any writes of its own.
func (l *layout) settled(rep *tarnv1.Replica) bool {
	report := l.share.report(rep.GetId())
	return report.GetReady() && report.GetLag() != nil && report.GetObservedEpoch() == l.share.fencing.GetEpoch()
}

// steady reports whether a host has been back for tarn:repair_after, or for its default if that is shorter.
func (l *layout) steady(hostID string) bool {
	hold := min(cmp.Or(extraspec.RepairAfter(l.share.GetExtraSpecs()), extraspec.DefaultRepairAfter), extraspec.DefaultRepairAfter)
	seen := l.obs.Hosts[hostID]
	return seen != nil && l.obs.Now.Sub(seen.BackAt) >= hold
}

// manySilent reports whether more than half of the hosts are silent. The fault is then probably the network's.
func (r *round) manySilent() bool {
	if r.hosts == 0 {
		for h := range r.view.Hosts() {
			if h.GetOffsite() {
				continue
			}
			r.hosts++
			if seen := r.obs.Hosts[h.GetId()]; seen == nil || r.away(h) || r.obs.Now.Sub(seen.BackAt) < settleTime {
				r.silentHosts++
			}
		}
	}
	return 2*r.silentHosts > r.hosts
}

// isRepair reports whether a step begins a transfer that counts towards repairsAtOnce.
func (s step) isRepair() bool {
	return s.action == actCreate && raftfsm.IsExtra(s.site.replica) && s.site.replica.GetMetadata()[schedule.ReplacesKey] == ""
}

func (r *round) busy(hostID string) bool { return r.transfers[hostID] >= repairsAtOnce }

// noteTransfers counts the share's extra replicas that are being filled, and takes the room that they still need. One
// that cannot go on holds up no other.
func (l *layout) noteTransfers() {
	for _, rep := range l.home {
		report := l.share.report(rep.GetId())
		if !raftfsm.IsExtra(rep) || raftfsm.HasData(rep) && l.uncopied(l.share, rep) == nil || l.lost(rep) || l.lost(l.owner) ||
			fatal(report) || report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE {
			continue
		}
		l.noteTransfer(rep.GetHostId())
		l.inventory().Apply(schedule.Delta{HostID: rep.GetHostId(), Pool: rep.GetPool(), UsedGiB: max(0, l.usedGiB(l.owner)-l.usedGiB(rep))})
	}
}

func (l *layout) noteTransfer(toHostID string) {
	if l.transfers == nil {
		l.transfers = map[string]int{}
	}
	l.transfers[toHostID]++
	l.transfers[l.owner.GetHostId()]++
}

// repair begins as many repairs as the hosts can take, those of the shares with the fewest good replicas first.
func (r *round) repair(all []*layout) {
	good := map[*layout]int{}
	for _, l := range all {
		good[l] = len(l.all(l.good))
	}
	slices.SortStableFunc(all, func(a, b *layout) int { return cmp.Compare(good[a], good[b]) })
	r.repairing = true
	for _, l := range all {
		if r.busy(l.owner.GetHostId()) {
			continue
		}
		for _, s := range l.plan() {
			if s.isRepair() {
				l.noteTransfer(s.site.HostID)
				l.take(s)
			}
		}
	}
}

// Shortfall is the difference between a share and its promise. The zero value is none.
type Shortfall struct {
	// Missing is why the share cannot get the replicas that tarn:replicas asks for, and Has how many of them count.
	Missing error
	Has     int
	// Zone has two of its replicas, which tarn has put there for lack of room.
	Zone string
	// Moves is true if a copy is on its way out of Zone, and Movable if Rebalance could send it.
	Moves, Movable bool
}

// Shortfalls returns a function that compares a share, which has the given replicas, with its promise.
func Shortfalls(view *raftfsm.View, observed *observe.Snapshot) func(*tarnv1.Share, []*tarnv1.Replica) Shortfall {
	r := &round{view: view, obs: observed, now: observed.Now}
	return func(share *tarnv1.Share, replicas []*tarnv1.Replica) Shortfall {
		if r.atRest(share, replicas) {
			return Shortfall{}
		}
		if l := r.layoutOf(r.facts(share)); l != nil {
			return l.shortfall()
		}
		return Shortfall{}
	}
}

func (l *layout) shortfall() (out Shortfall) {
	if s, due := l.replenish(); due {
		out.Missing, out.Has = s.why, len(l.staying())
	}
	// A replica that leaves counts until its heir has data.
	complete := l.all(func(rep *tarnv1.Replica) bool {
		return raftfsm.HasData(rep) && !l.writtenOff(rep) && !(l.leaves(rep) && raftfsm.HasData(l.heir(rep)))
	})
	if countZones(complete) >= min(l.owedZones(), len(complete)) || l.oneZone() {
		return out
	}
	for i, rep := range complete {
		if inZone(complete[:i], rep.GetAvailabilityZone()) {
			out.Zone = rep.GetAvailabilityZone()
		}
	}
	s, due := l.spreadOut()
	out.Movable = due && s.action == actCreate
	out.Moves = out.Movable && raftfsm.WantedReplicas(l.share.Share) > 0 || countZones(l.staying()) > countZones(complete)
	return out
}

// PlacementWait returns why an extra replica is still one, or "".
func PlacementWait(policy Policy, view *raftfsm.View, observed *observe.Snapshot, rep *tarnv1.Replica) string {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now}
	share, _ := view.Share(rep.GetShareId())
	l := r.layoutOf(r.facts(share))
	if l == nil || l.at(rep.GetId()) == nil {
		return ""
	}
	for _, s := range l.plan() {
		if s.why != nil && (s.old == rep || s.heir == rep) {
			return "the share " + explain(s.why)
		}
	}
	switch {
	case rep.GetMovesFrom() != "":
		return ""
	case rep == l.owner:
		return "it stays while it is the active replica"
	}
	return "it stays until the other replicas are in sync, and their hosts have been back for tarn:repair_after, 30m at most"
}
