package reconcile

import (
	"fmt"
	"slices"

	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A share is promised a number of living replicas, in different zones, and none on a draining host. layout.plan is the
// one rule that compares it with that promise. The leader takes its steps; problems and dry runs only read them.

// layout is a share with the replicas that count for its promise. A group is represented by its own share.
type layout struct {
	*round
	share *shareFacts
	owner *tarnv1.Replica
	// home has the replicas that are not off-site, not local copies, and not being removed, oldest first.
	home []*tarnv1.Replica
}

// action is the kind of a step.
type action int

const (
	actWait action = iota
	actCreate
	actPromote
	// actDelete has the dataset destroyed, after a last check. actOrphan removes only the record.
	actDelete
	actOrphan
)

// step is the next thing to do about one replica, or about one that is missing.
type step struct {
	action action
	// old is the replica that leaves or is lost, and heir the one that takes its place. Either may be nil.
	old, heir *tarnv1.Replica
	// site is where actCreate puts the new replica.
	site site
	// pinning has the pins that are proposed with the step, also with a wait. It may be nil.
	pinning *comparison
	// unverified is a replica whose host gets the order to compare it with its source. It may be nil.
	unverified *tarnv1.Replica
	// why is the reason for actWait, and stuck is true if only an operator can remove it.
	why   error
	stuck bool
}

// layoutOf returns the layout of a share, or nil if it is a member or is being removed.
func (r *round) layoutOf(s *shareFacts) *layout {
	l := &layout{round: r, share: s, owner: s.replica(s.owner())}
	if raftfsm.IsMember(s.Share) || l.owner == nil || raftfsm.IsGoing(l.owner) && !raftfsm.Mirrored(s.Share) {
		return nil
	}
	l.home = slices.DeleteFunc(slices.Clone(s.atHome()), raftfsm.IsGoing)
	return l
}

// atRest reports whether a share certainly needs no step. It spares nearly all shares the cost of a plan.
func (r *round) atRest(share *tarnv1.Share, replicas []*tarnv1.Replica) bool {
	n := 0
	for i, rep := range replicas {
		sameZone := func(o *tarnv1.Replica) bool { return o.GetAvailabilityZone() == rep.GetAvailabilityZone() }
		if r.troubled(rep.GetHostId()) || raftfsm.IsExtra(rep) || slices.ContainsFunc(replicas[:i], sameZone) {
			return false
		}
		if !raftfsm.MayBeAway(rep) && !raftfsm.IsGoing(rep) {
			n++
		}
	}
	return n >= raftfsm.WantedReplicas(share)
}

// troubled reports whether a host is draining, down or silent, or has lost a pool.
func (r *round) troubled(hostID string) bool {
	is, known := r.trouble[hostID]
	if known {
		return is
	}
	if h, ok := r.view.Host(hostID); ok {
		seen := r.obs.Hosts[hostID]
		is = draining(r.hostForDrain(hostID)) || r.away(h) || seen != nil && len(seen.LostPools) > 0
	}
	if r.trouble == nil {
		r.trouble = map[string]bool{}
	}
	r.trouble[hostID] = is
	return is
}

// away reports whether a host is down, or has reported to this leader and is overdue.
func (r *round) away(h *tarnv1.Host) bool {
	_, silent := r.hostSilence(h.GetId())
	return h.GetState() != tarnv1.HostState_HOST_STATE_UP || silent && r.obs.Hosts[h.GetId()] != nil
}

// lost reports whether a replica's host is away, or has lost its pool.
func (r *round) lost(rep *tarnv1.Replica) bool {
	host, _ := r.view.Host(rep.GetHostId())
	_, poolLost := r.poolLost(rep)
	return poolLost || r.away(host)
}

// plan returns a step for each replica that has to go, and one for a replica that is missing or is in the wrong zone.
// At most one of them is no wait. A replica is deleted only when others have taken its place.
func (l *layout) plan() []step {
	var steps []step
	if raftfsm.Mirrored(l.share.Share) {
		steps = l.drainMirror()
	} else {
		for _, rep := range l.home {
			if s, due := l.stepFor(rep); due {
				s.old = rep
				steps = append(steps, s)
			}
		}
	}
	if s, due := l.replenish(); due {
		steps = append(steps, s)
	} else if s, due := l.spreadOut(); due && len(steps) == 0 && raftfsm.WantedReplicas(l.share.Share) > 0 {
		steps = append(steps, s)
	}
	acts := false
	for i, s := range steps {
		if s.action != actWait && acts {
			steps[i].action, steps[i].why = actWait, l.waits("for another of its replicas to move").why
		}
		acts = acts || s.action != actWait
	}
	return append(steps, l.localCopiesStay()...)
}

// stepFor returns the step for a replica that is no longer needed, or has to leave its place.
func (l *layout) stepFor(rep *tarnv1.Replica) (_ step, due bool) {
	surplus := l.surplus(rep)
	switch {
	case !surplus && !l.leaves(rep):
		return step{}, false
	case l.promoting():
		return l.waits("for the promotion that is running"), true
	case surplus:
		return l.remove(rep, nil), true
	}
	return l.moveOff(rep), true
}

// promoting reports whether the owner is about to change, or is not known.
func (l *layout) promoting() bool {
	p := l.share.fencing.GetPreparing()
	return !MayBeWritten(l.share.Share) || p != nil && !p.GetCancelled()
}

// leaves reports whether a replica is on a draining host, or is being moved. An active one is never moved.
func (l *layout) leaves(rep *tarnv1.Replica) bool {
	return draining(l.hostForDrain(rep.GetHostId())) ||
		rep != l.owner && slices.ContainsFunc(l.home, func(o *tarnv1.Replica) bool { return o.GetMovesFrom() == rep.GetId() && !l.abandoned(o) })
}

// abandoned reports whether rep is the new copy of a move that makes no sense any more.
func (l *layout) abandoned(rep *tarnv1.Replica) bool {
	old := l.at(rep.GetMovesFrom())
	return old != nil && rep != l.owner && (old == l.owner || l.lost(rep) || draining(l.hostForDrain(rep.GetHostId())))
}

// at returns the replica at home with this id, or nil.
func (l *layout) at(id string) *tarnv1.Replica {
	return l.find(func(rep *tarnv1.Replica) bool { return rep.GetId() == id })
}

func (l *layout) find(fits func(*tarnv1.Replica) bool) *tarnv1.Replica {
	if i := slices.IndexFunc(l.home, fits); i >= 0 {
		return l.home[i]
	}
	return nil
}

func (l *layout) all(fits func(*tarnv1.Replica) bool) []*tarnv1.Replica {
	return slices.DeleteFunc(slices.Clone(l.home), func(rep *tarnv1.Replica) bool { return !fits(rep) })
}

// staying returns the replicas that the share will have when the present steps are done.
func (l *layout) staying() []*tarnv1.Replica {
	return l.all(func(rep *tarnv1.Replica) bool { return !l.goes(rep) })
}

// ordinary counts the replicas that neither stand in for another, nor are about to replace one.
func (l *layout) ordinary() int {
	return len(l.all(func(rep *tarnv1.Replica) bool {
		old := l.at(rep.GetMetadata()[schedule.ReplacesKey])
		return !raftfsm.IsExtra(rep) && (old == nil || !l.leaves(old))
	}))
}

// promised returns the number of replicas in sync below which no step may go.
func (l *layout) promised() int {
	if wanted := raftfsm.WantedReplicas(l.share.Share); wanted > 0 {
		return min(wanted, l.ordinary())
	}
	return l.ordinary()
}

// covers reports whether others keep the promise without rep, in number and in zones.
func (l *layout) covers(others []*tarnv1.Replica, rep *tarnv1.Replica) bool {
	n := max(raftfsm.WantedReplicas(l.share.Share), l.promised())
	zones := countZones(l.all(func(o *tarnv1.Replica) bool { return !raftfsm.IsExtra(o) }))
	return len(others) >= n && countZones(others) >= min(n, zones, countZones(append(others, rep)))
}

// good reports whether a replica lives, and is active or in sync.
func (l *layout) good(rep *tarnv1.Replica) bool {
	return l.flawsOf(l.share, rep)&forPromise.bars() == 0
}

// waits returns a step that ends by itself. The text follows "waits".
func (l *layout) waits(format string, args ...any) step {
	return step{why: fmt.Errorf("waits "+format, args...)}
}

// blocked returns a step that needs an operator. The text follows the name of the share.
func (l *layout) blocked(format string, args ...any) step {
	return step{why: fmt.Errorf(format, args...), stuck: true}
}

// stepPlacements takes the next step for each share of the round that is not at rest.
func (r *round) stepPlacements() {
	var repairs []*layout
	for _, l := range r.layouts {
		l.noteTransfers()
	}
	for _, l := range r.layouts {
		for _, s := range l.plan() {
			if s.isRepair() {
				repairs, r.pending = append(repairs, l), pendingRepair
			} else {
				l.take(s)
			}
		}
	}
	if r.news == nil { // only a round over all shares knows which hosts are busy
		r.repair(repairs)
	}
}

// take proposes the commands of a step.
func (l *layout) take(s step) {
	if s.pinning != nil {
		for _, cmd := range l.pinCommands(s.pinning.pins) {
			l.propose(cmd)
		}
	}
	if s.unverified != nil {
		l.propose(&raftv1.Command{Verb: &raftv1.Command_VerifyReplica{VerifyReplica: &raftv1.VerifyReplica{Id: s.unverified.GetId()}}})
	}
	switch s.action {
	case actCreate:
		l.propose(l.create(s.site, l.ids()))
	case actPromote:
		if l.admitDrain(l.share.Share) {
			l.bequeath()
			l.propose(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
				Id: s.heir.GetId(), OpId: l.ids(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_PLANNED,
				ExpectedEpoch: l.share.fencing.GetEpoch(), CatchUp: true,
			}}})
		}
	case actDelete, actOrphan:
		l.propose(removal(s.old, s.action == actOrphan))
	}
}
