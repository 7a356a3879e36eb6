package reconcile

import (
	"cmp"
	"slices"
	"time"

	"tarn/controlplane/assignment"
	"tarn/controlplane/observe"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// purpose says how a decision treats the flaws of a replica. It ignores those in none of its sets.
type purpose struct {
	// forbids: the replica is refused.
	forbids flaws
	// waits: the replica is accepted, and the owner is not stopped until the flaws have gone.
	waits flaws
	// avoids: a replica without the flaws is preferred.
	avoids flaws
}

// The table of purposes. docs/use/promotion.md has it in words.
var (
	forPlanned = purpose{
		forbids: noCopy | flawPoolLost | noKey | cannotServe | flawStorageHangs | unsound | unprotected | flawAhead | flawNoStreams | flawNoBase |
			flawUnreachable | flawLacksMember,
		waits: absent | flawNoData | flawUnproven | flawNotReady,
	}
	// forMove is an evacuation, a failback or a drain.
	forMove = purpose{
		forbids: forPlanned.forbids&^flawKeyUnknown | flawHostDown | flawFailed | flawUnavailable | flawEvacuated,
		waits:   forPlanned.waits | flawKeyUnknown,
		avoids:  flawBehind | flawEndsAddress | flawDraining | flawExtra,
	}
	// forUnserved is the move away from a host that cannot export the share.
	forUnserved = purpose{forbids: forMove.bars() | flawLocal | flawEndsAddress, avoids: forMove.avoids}
	// forForce is a person's forced promotion of one replica after its owner was lost, and forEarlyForce before that.
	forForce      = purpose{forbids: flawActive | flawGoing | noKey, waits: absent | flawNoData}
	forEarlyForce = purpose{forbids: forForce.forbids | cannotServe | unprotected, waits: forForce.waits}
	// forHostFailover is a person's failover of a host or a zone.
	forHostFailover = purpose{
		forbids: forForce.bars() | flawLostZone | flawLacksMember | flawLacksReachableSnapshot | unprotected,
		avoids:  cannotServe | flawStorageHangs | unsound | flawFailed | flawUnproven | flawUnreachable | flawNoInstant | flawUnbound | maintenance,
	}
	forAutoFailover = purpose{
		forbids: forHostFailover.forbids&^flawHostLate | flawOffsite | flawLocal | cannotServe | flawFailed | flawUnavailable | flawNotReady |
			flawUnreachable | flawNoInstant | flawLacksSnapshot | flawUnbound,
		avoids: flawHostLate | flawStorageHangs | unsound | flawUnproven | flawNoInstant | maintenance,
	}
	// forAddress is the move of a writable share's service address.
	forAddress = purpose{forbids: flawNoData, waits: flawNotReady, avoids: flawActive | flawNoDeadman | flawUnreachable | flawBehind | maintenance}
	// forPromise is the count of the replicas that protect a share.
	forPromise = purpose{forbids: absent | flawFailed | flawUnavailable | unsound | flawLacksMember | flawNotReady | flawBehind}
)

// bars returns the flaws with which a replica cannot take over now.
func (p purpose) bars() flaws { return p.forbids | p.waits }

// compare orders the flaws of two replicas for a promotion without loss, the better first.
func (p purpose) compare(a, b flaws) int {
	by := func(set flaws) int { return cmp.Compare((a & set).weight(), (b & set).weight()) }
	return cmp.Or(by(p.forbids), by(p.waits), by(p.avoids))
}

// penalty returns the time by which a copy has to be newer than a flawless one to be preferred in a failover.
func (p purpose) penalty(s *shareFacts, f flaws) (d time.Duration) {
	const slight = flawHostLate | flawStorageHangs | flawUnproven | flawUnreachable | flawUnbound | maintenance
	if f&p.avoids&^slight != 0 {
		d = time.Hour
	}
	if f&p.avoids&slight != 0 {
		d += assignment.RPO(s.Share)
	}
	return d
}

// promotionPurpose returns the purpose of a promotion of one replica.
func (r *round) promotionPurpose(s *shareFacts, force bool) purpose {
	switch {
	case !force:
		return forPlanned
	case s.fenced():
		return forForce
	}
	return r.forcePurpose(s)
}

// forcePurpose returns the purpose of a forced promotion whose owner could serve again unless it is lost.
func (r *round) forcePurpose(s *shareFacts) purpose {
	if r.ownerLost(s) {
		return forForce
	}
	return forEarlyForce
}

// Judge says which copies can take over. It is valid for one view, and not safe for concurrent use.
type Judge struct{ r *round }

// NewJudge returns a Judge.
func NewJudge(policy Policy, view *raftfsm.View, observed *observe.Snapshot) Judge {
	return Judge{&round{policy: policy, view: view, obs: observed, now: observed.Now}}
}

// Returning returns a Judge for a failback, for which these hosts are no longer evacuated.
func (j Judge) Returning(hosts []*tarnv1.Host) Judge {
	r := &round{policy: j.r.policy, view: j.r.view, obs: j.r.obs, now: j.r.now, returning: map[string]bool{}}
	for _, h := range hosts {
		r.returning[h.GetId()] = true
	}
	return Judge{r}
}

// Refusal returns why the hosts' reports forbid the promotion of a replica, or "". The state machine refuses the flaws
// that it can see itself. Only the text for an operator names hosts and files.
func (j Judge) Refusal(share *tarnv1.Share, target *tarnv1.Replica, force, operator bool) (string, tarnv1.RefusalReason) {
	const stored = noCopy | flawUnreachable | flawLacksMember
	s := j.r.facts(share)
	found := j.r.flawsOf(s, target) & j.r.promotionPurpose(s, force).forbids &^ stored
	if found == 0 {
		return "", 0
	}
	why, remedy := j.r.explainFlaw(s, target, found, operator)
	return why + "; nothing was stopped: " + remedy, found.reason()
}

// Unprotected returns why a copy would let in users whom the active replica keeps out, with the remedy, or "".
func (j Judge) Unprotected(share *tarnv1.Share, target *tarnv1.Replica) string {
	s := j.r.facts(share)
	found := j.r.flawsOf(s, target) & unprotected
	if found == 0 {
		return ""
	}
	return j.r.advise(s, target, found)
}

// Unproven reports whether a replica has to be compared before a planned promotion may stop its owner.
func (j Judge) Unproven(share *tarnv1.Share, target *tarnv1.Replica) bool {
	return j.r.flawsOf(j.r.facts(share), target)&flawUnproven != 0
}

// WasInSync reports whether a copy was in_sync at the last contact with its lost owner. A failover to it then loses no
// more than the RPO.
func (j Judge) WasInSync(share *tarnv1.Share, target *tarnv1.Replica) bool {
	const outOfSync = unsound | flawNoData | flawFailed | flawUnavailable | unprotected | flawUnproven | flawAhead | flawNoBase |
		flawLacksMember | flawNoInstant | flawLacksSnapshot
	s, rpo := j.r.facts(share), assignment.RPO(share)
	age, known := j.r.behindAll(s, target)
	withinRPO, wasReset := known && age <= rpo+syncHysteresis(rpo)+j.r.overstatement(s, target), target.GetManualReset().GetReplicaStateUntil() != nil
	return withinRPO && j.r.flawsOf(s, target)&outOfSync == 0 && !wasReset
}

// overstatement returns by how much behindAtContact may exceed the lag that decides on in_sync. A leader that has never
// heard the owner also counts the time before its election.
func (r *round) overstatement(s *shareFacts, target *tarnv1.Replica) time.Duration {
	host, _ := r.view.Host(s.replica(s.owner()).GetHostId())
	if r.obs.Hosts[host.GetId()] != nil {
		return r.obs.ReportInterval
	}
	by, markedDown := r.obs.ReportInterval+r.obs.TTL, host.GetUpdatedAt().AsTime()
	if host.GetState() == tarnv1.HostState_HOST_STATE_DOWN && r.lastContact(s, target, markedDown).Equal(markedDown) {
		by += max(0, r.obs.Since.Sub(markedDown))
	}
	return by
}

// reason returns the typed reason for refusing a replica with these flaws. Those that last come first.
func (f flaws) reason() tarnv1.RefusalReason {
	switch {
	case f&(flawHostDown|flawPoolLost|flawLostZone) != 0:
		return cause.HostDown
	case f&flawNoKey != 0:
		return cause.NeedsKey
	case f&(unsound|flawFailed|unprotected|flawAhead|flawNoStreams|flawNoBase|flawStorageHangs) != 0:
		return cause.Failed
	case f&(cannotServe|maintenance|flawEndsAddress) != 0:
		return cause.NoPlace
	case f&(absent|flawKeyUnknown) != 0:
		return cause.NotReported
	}
	return cause.NotInSync
}

// Rank sorts the possible targets of an evacuation, the best first.
func (j Judge) Rank(share *tarnv1.Share, targets []*tarnv1.Replica) {
	s := j.r.facts(share)
	slices.SortStableFunc(targets, func(a, b *tarnv1.Replica) int { return forMove.compare(j.r.flawsOf(s, a), j.r.flawsOf(s, b)) })
}

// Unready returns why a share with automatic failover could not fail over if its owner were lost now, or "". It waits
// for the reports that follow a change of the leader or of the owner.
func (j Judge) Unready(share *tarnv1.Share) string {
	r, s := j.r, j.r.facts(share)
	lineage := s.fencing.GetLineage()
	young := r.obs.Now.Sub(r.obs.Since) < 2*r.obs.TTL || len(lineage) > 0 && r.within(lineage[len(lineage)-1].GetAt(), 2*r.obs.TTL)
	if !s.failsOverItself() || young || r.ownerLost(s) {
		return ""
	}
	if choice := r.chooseAfterHostLoss(s); choice.target == nil {
		return choice.reason
	}
	return ""
}
