package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// promise is a row of the table in fencing.md: while its condition holds, a share is not unserved for longer than its time.
type promise struct {
	name  string
	time  time.Duration
	holds func(*service, *tarnv1.Share, *shareFacts) bool
}

// admissionTime is how long a host may be refused as a new boot.
const admissionTime = 45 * time.Second

var promises = []promise{
	{"its owner reaches the leader", time.Minute, (*service).ownerIsLed},
	{"its owner reaches all copies, or needs none", 30 * time.Second, (*service).goesOnWithoutLeader},
	{"it has never had a copy, and its owner has booted alone", 45 * time.Second, (*service).bootsAlone},
	{"the cluster is healthy", 90 * time.Second, (*service).hasNoFault},
	{"its owner is gone, and a copy was in sync", time.Minute, (*service).failsOver},
	{"it is a backup, and its source is on", time.Second, (*service).isBackedUp},
	{"only its owner's NFS server is down, and it fails over by itself", 2 * time.Minute, (*service).leavesDeadServer},
	{"its dataset is destroyed, and a person forces a copy", 20 * time.Second, (*service).isForcedFromNothing},
}

// learningTime is how long hosts that reach the leader may take to know and to save the state of a share.
const learningTime = 15 * time.Second

// service checks that shares are served when the manual says so.
type service struct {
	w      *world
	hosts  map[*machine]*hostFacts
	shares map[string]*shareFacts
	// nodes describes the running nodes and their links, and nodesChanged is when that last changed.
	nodes        string
	nodesChanged time.Time
	reunited     span
	healthy      span
	wordOfBoot   int // the survivor's boot in which it has taken over
}

type hostFacts struct {
	process *process
	led     span
	// unsure is set if the agent may have been refused as a new boot, and has not been admitted since.
	unsure bool
	// admittedBoot is the last boot that a leader has admitted, and nodeBoot the last in which the host reached any node.
	admittedBoot, nodeBoot int
	// heardAt is when a leader last had certainly heard the agent. lagLostAt is when the agent last ended before the
	// present leader may have heard it, so that nobody knows the lag of its copies.
	heardAt, lagLostAt time.Time
}

type shareFacts struct {
	// terms describes all that the hosts have to know of the share.
	terms  string
	steady span
	// confirmedBoot is the owner's boot in which all hosts have known the terms, or 0.
	confirmedBoot int
	hadCopy       bool
	// replicating is by copy, and inSyncAt has when that last had lasted long enough.
	replicating map[*machine]*span
	inSyncAt    map[*machine]time.Time
	// owner is the one with which they were in sync, and ownerBoot its boot.
	owner     *machine
	ownerBoot int
	// former is the owner that is gone since goneAt, and heirs are the copies that were in sync then.
	former *machine
	goneAt time.Time
	heirs  []*machine
	// goneInBoot is the former owner's last boot. In a later one, however short, it may have got a lease.
	goneInBoot int
	unkept     []span // by promise
}

func newService(w *world) service {
	return service{w: w, hosts: map[*machine]*hostFacts{}, shares: map[string]*shareFacts{}}
}

// observe notes the state of machines and links.
func (s *service) observe() {
	var nodes []byte
	for _, a := range s.w.nodes {
		for _, b := range s.w.nodes {
			nodes = append(nodes, map[bool]byte{true: 1}[a.node.process != nil && s.w.net.connects(route{a.ip, b.ip})])
		}
	}
	if string(nodes) != s.nodes {
		s.nodes, s.nodesChanged = string(nodes), time.Now()
	}
	o := &s.w.oracle
	if s.reunited.note(o.absent != nil && len(s.w.quorum()) == 2); s.reunited.lasts(45 * time.Second) {
		o.reunite()
	}
	if s.reunited.lasts(5 * time.Second) { // from now on the other server may have its vote again
		s.wordOfBoot = 0
	}
	for _, m := range s.w.hosts {
		s.observeHost(m)
	}
	s.healthy.note(s.w.isHealthy())
}

// hasHeard reports whether a host has been with the leader long enough to know a decision of some time.
func (s *service) hasHeard(m *machine, of time.Time) bool {
	return s.hosts[m].led.lasts(learningTime) && time.Since(of) > learningTime && time.Since(s.nodesChanged) > learningTime
}

func (s *service) observeHost(m *machine) {
	if s.hosts[m] == nil {
		s.hosts[m] = &hostFacts{admittedBoot: 1}
	}
	f, led := s.hosts[m], s.w.isLed(m)
	if f.process != m.host.process {
		f.process, f.led, f.unsure = m.host.process, span{}, false
		if !f.heardAt.After(s.nodesChanged) {
			f.lagLostAt = time.Now()
		}
	}
	if f.led.lasts(learningTime) && time.Since(s.nodesChanged) >= learningTime {
		f.heardAt = time.Now()
	}
	if f.led.note(led); f.led.lasts(admissionTime) {
		f.admittedBoot, f.unsure = m.boots, false
	}
	if s.w.reachesANode(m) {
		f.nodeBoot, f.unsure = m.boots, f.admittedBoot != m.boots
	}
}

// forget ends the promises that rest on a host's saved files.
func (s *service) forget(m *machine) {
	for _, share := range s.w.oracle.shares() {
		if f := s.shares[share.GetId()]; f != nil && s.w.oracle.replicaOn(share, m) != nil {
			f.confirmedBoot, f.steady = 0, span{}
		}
	}
}

func (s *service) check() {
	for _, m := range s.w.hosts {
		if m.host.frozen || m.host.any() {
			s.forget(m)
		}
	}
	for _, share := range s.w.oracle.shares() {
		f, served := s.factsOf(share), s.w.oracle.serves(share)
		if s.w.oracle.orders.has(deleteShare, share.GetId()) {
			continue
		}
		s.noteDeparture(share, f, served)
		s.noteTerms(share, f, served)
		served = served && !s.leavesDeadServer(share, f)
		for i, p := range promises {
			if f.unkept[i].note(!served && p.holds(s, share, f)); f.unkept[i].lasts(p.time) {
				s.w.broken(isServed, "%s is not served for %s, although %s", share.GetName(), p.time, p.name)
			}
		}
	}
}

func (o *oracle) serves(s *tarnv1.Share) bool {
	return slices.ContainsFunc(o.mounts, func(m mount) bool { return m.writable && m.replica == s.GetFencing().GetOwnerReplicaId() })
}

func (s *service) factsOf(share *tarnv1.Share) *shareFacts {
	if s.shares[share.GetId()] == nil {
		s.shares[share.GetId()] = &shareFacts{
			replicating: map[*machine]*span{}, inSyncAt: map[*machine]time.Time{}, unkept: make([]span, len(promises)),
			hadCopy: s.w.oracle.voidedLog != nil,
		}
	}
	return s.shares[share.GetId()]
}

func (o *oracle) termsOf(share *tarnv1.Share) string {
	fencing := share.GetFencing()
	return fmt.Sprint(fencing.GetEpoch(), isMoving(share), fencing.GetOnIsolation(), fencing.GetPledging().GetVersion(),
		namesOf(o.copiesOf(share)), len(o.membersOf(share)))
}

// isSteady reports whether a share has been served and in sync for a while. It also sees terms that are newer than the last tick.
func (s *service) isSteady(share *tarnv1.Share) bool {
	f := s.factsOf(share)
	return f.steady.lasts(learningTime) && f.terms == s.w.oracle.termsOf(share)
}

// noteTerms finds out whether all hosts of a share know its present state.
func (s *service) noteTerms(share *tarnv1.Share, f *shareFacts, served bool) {
	o := &s.w.oracle
	owner, copies, members := o.hostOf(o.ownerOf(share)), o.copiesOf(share), o.membersOf(share)
	if terms := o.termsOf(share); terms != f.terms {
		f.terms, f.steady, f.confirmedBoot = terms, span{}, 0
	}
	if o.isReverting(share) { // no copy has reached the owner in the revert's epoch
		f.heirs = nil
		clear(f.inSyncAt)
	}
	f.hadCopy = f.hadCopy || len(copies) > 0
	steady := served && s.hosts[owner].led.holds() && !isMoving(share)
	for _, m := range copies {
		behind := func(member *tarnv1.Share) bool {
			return o.replicaOn(member, m).GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC
		}
		steady = steady && s.hosts[m].led.holds() && !slices.ContainsFunc(members, behind)
	}
	if f.steady.note(steady); f.steady.lasts(learningTime) {
		f.confirmedBoot = owner.boots
	}
}

// noteDeparture finds out which copies are in sync when the owner is gone.
func (s *service) noteDeparture(share *tarnv1.Share, f *shareFacts, served bool) {
	o := &s.w.oracle
	owner := o.hostOf(o.ownerOf(share))
	if f.owner != owner || f.ownerBoot != owner.boots {
		if f.owner == owner { // it may have booted between two ticks
			clear(f.unkept)
		}
		f.owner, f.ownerBoot = owner, owner.boots
		clear(f.inSyncAt)
	}
	if f.former != nil && (!s.w.isGone(f.former) || f.former.boots != f.goneInBoot || owner != f.former) {
		f.former, f.heirs = nil, nil
	}
	if f.former == nil && s.w.isGone(owner) {
		f.former, f.goneAt, f.goneInBoot = owner, time.Now(), owner.boots
		f.heirs = slices.DeleteFunc(o.copiesOf(share), func(m *machine) bool { return time.Since(f.inSyncAt[m]) > 2*tick })
	}
	for _, m := range o.copiesOf(share) {
		if f.replicating[m] == nil {
			f.replicating[m] = &span{}
		}
		f.replicating[m].note(served && s.hosts[owner].led.holds() && s.hosts[m].led.holds() && s.w.linked(owner, m) && !s.w.hasSlowMember())
		mayTakeOver := !m.host.noACLs.Load() // promotion.md: a copy with other permission properties does not
		if f.replicating[m].lasts(learningTime) && f.confirmedBoot == owner.boots && mayTakeOver {
			f.inSyncAt[m] = time.Now()
		}
	}
}

// disinherit notes that an operator deletes a host's copy. A new one there has nothing of the absent owner.
func (s *service) disinherit(share *tarnv1.Share, m *machine) {
	f := s.factsOf(share)
	f.heirs = slices.DeleteFunc(f.heirs, func(heir *machine) bool { return heir == m })
}

// heirsOf returns the copies that were in sync when the owner of a share left, as far as the present leader can know that.
// Without a third vote it cannot: the owner may have served on alone.
func (s *service) heirsOf(shareID string) []*machine {
	if f := s.shares[shareID]; f != nil && s.w.cluster.hasThirdVote() && s.nodesChanged.Before(f.goneAt.Add(tick)) {
		return slices.DeleteFunc(slices.Clone(f.heirs), func(m *machine) bool { return !s.hosts[m].lagLostAt.Before(f.goneAt) })
	}
	return nil
}

func (s *service) ownerIsLed(share *tarnv1.Share, _ *shareFacts) bool {
	o := &s.w.oracle
	owner := o.hostOf(o.ownerOf(share))
	return !isStopped(share) && !o.isDestroyed(share) && s.hosts[owner].led.holds() && !owner.host.any() && !o.needsInvitation(owner)
}

// hasNoFault also holds during a promotion or a revert, which may stand still for a minute.
func (s *service) hasNoFault(share *tarnv1.Share, _ *shareFacts) bool {
	return s.healthy.holds() && share.GetFencing().GetRecoveringFrom() == "" && !s.w.oracle.isDestroyed(share)
}

func (s *service) goesOnWithoutLeader(share *tarnv1.Share, f *shareFacts) bool {
	o := &s.w.oracle
	owner, copies := o.hostOf(o.ownerOf(share)), o.copiesOf(share)
	if f.confirmedBoot != owner.boots || !owner.works() || stopsOnIsolation(share) {
		return false
	}
	localElsewhere := func(r *tarnv1.Replica) bool {
		return r.GetOffsite() != nil && o.hostOf(r) != owner && !o.hostOf(r).host.offsite
	}
	if s.w.cluster.hasThirdVote() && len(copies) == 0 && slices.ContainsFunc(o.log.ReplicasOfShare(share.GetId()), localElsewhere) {
		return false // it could take over, and is not asked
	}
	valid := func(m *machine) bool { return time.Now().Before(m.host.certificateEnd()) }
	pledges := func(m *machine) bool {
		return m.works() && s.w.linked(owner, m) && !s.hosts[m].unsure && valid(m) && valid(owner)
	}
	return !s.w.cluster.hasThirdVote() || !slices.ContainsFunc(copies, func(m *machine) bool { return !pledges(m) })
}

func (s *service) isBackedUp(share *tarnv1.Share, _ *shareFacts) bool {
	o := &s.w.oracle
	source := o.hostOf(o.ownerOf(share))
	return isBackup(share) && source.on() && !source.host.poolLost.Load() && o.ledgerOf(share.GetId()).head != nil
}

func stopsOnIsolation(s *tarnv1.Share) bool { return s.GetExtraSpecs()["tarn:on_isolation"] == "stop" }

func (s *service) bootsAlone(share *tarnv1.Share, f *shareFacts) bool {
	o := &s.w.oracle
	owner := o.hostOf(o.ownerOf(share))
	hasBootedAlone := f.confirmedBoot > 0 && s.hosts[owner].nodeBoot == f.confirmedBoot && owner.boots > f.confirmedBoot
	return !f.hadCopy && !stopsOnIsolation(share) && owner.works() && hasBootedAlone
}

func (s *service) failsOver(share *tarnv1.Share, _ *shareFacts) bool {
	o := &s.w.oracle
	ready := func(m *machine) bool {
		r := o.replicaOn(share, m)
		return s.hosts[m].led.holds() && r != nil && r.GetStatus() != tarnv1.Status_STATUS_DELETING
	}
	automatic := share.GetExtraSpecs()["tarn:auto_failover"] != "" && s.w.cluster.hasThirdVote()
	return automatic && (!isMoving(share) || share.GetFencing().GetAutomatic()) && slices.ContainsFunc(s.heirsOf(share.GetId()), ready)
}

// awaited reports whether a promise is running for a share that is not served.
func (s *service) awaited() bool {
	for _, f := range s.shares {
		if slices.ContainsFunc(f.unkept, span.holds) {
			return true
		}
	}
	return false
}

func (s *service) allConfirmed() bool {
	return !slices.ContainsFunc(s.w.oracle.shares(), func(share *tarnv1.Share) bool { return s.factsOf(share).confirmedBoot == 0 })
}

func (s *service) allInSync() bool {
	for r := range s.w.oracle.log.Replicas() {
		if r.GetOffsite() == nil && r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC {
			return false
		}
	}
	return true
}

// valid marks a call that a healthy cluster must not refuse, unless the share is being moved, reverted or deleted.
func valid(call func(*world, []string) error) func(*world, []string) error {
	return func(w *world, args []string) error {
		s, share := &w.oracle.service, w.oracle.share(args[0])
		deleted := w.oracle.orders.has(deleteShare, share.GetId())
		atRest := share != nil && !deleted && !isMoving(share) && !w.oracle.isReverting(share)
		healthy := s.healthy.lasts(learningTime) && atRest && s.factsOf(share).steady.lasts(learningTime)
		err := call(w, args)
		if err != nil && healthy && !errors.Is(err, errUntrue) && s.factsOf(share).steady.lasts(learningTime) {
			w.broken(isServed, "a healthy cluster refuses a valid request: %v", err)
		}
		return err
	}
}

// validIfWhole is valid for a call that needs the dataset of each member. A destroyed member stays in its group for a minute.
func validIfWhole(call func(*world, []string) error) func(*world, []string) error {
	return func(w *world, args []string) error {
		destroyed := func(member *tarnv1.Share) bool { return !w.oracle.ledgerOf(member.GetId()).destroyed.IsZero() }
		if slices.ContainsFunc(w.oracle.membersOf(w.oracle.share(args[0])), destroyed) {
			return call(w, args)
		}
		return valid(call)(w, args)
	}
}
