package sim

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// longestLag is three times the RPO. A copy that replicates is never so far behind.
const longestLag = 30 * time.Second

// statedLoss says that the writes between from and to may be lost.
type statedLoss struct {
	epoch    uint64
	from, to time.Time
}

func statementOf(l *tarnv1.Loss) statedLoss {
	return statedLoss{l.GetReport().GetEpochTo(), l.GetReport().GetKeptCreatedAt().AsTime(), l.GetAt().AsTime()}
}

func (s statedLoss) covers(v *version) bool { return !v.at.Before(s.from) && !v.at.After(s.to) }

// realLoss is a run of confirmed writes that a new writer has lacked.
type realLoss struct {
	first, last *version
	// unknown is set while the log cannot know of it: see voidedLog. unchecked is set if it followed a clean stop.
	unknown, unchecked bool
	// settled is set once an operator has acknowledged it, or has purged the data.
	settled bool
}

// forecast is what an operator has seen, or has allowed, before a promotion.
type forecast struct {
	// keptUntil is the time up to which the plan has promised all writes, and longest the time of writes that may be lost.
	keptUntil time.Time
	longest   *time.Duration
	// noInstant is set if the plan has said that the members will not be of one instant.
	noInstant bool
}

func forecastOf(loss *tarnv1.LossReport) forecast {
	if loss == nil {
		return forecast{}
	}
	return forecast{keptUntil: loss.GetKeptCreatedAt().AsTime(), noInstant: !loss.GetOneInstant()}
}

func (o *oracle) noteLosses() {
	for s := range o.log.Shares() {
		l := o.ledgerOf(s.GetId())
		for _, loss := range s.GetLosses() {
			if stated := statementOf(loss); !slices.Contains(l.stated, stated) {
				l.stated = append(l.stated, stated)
				o.w.note("    %s is said to have lost the writes from %s on", s.GetName(), o.clock(stated.from))
				o.checkNotOverstated(s, stated.from)
				o.checkNoLossAfterShutdown(s)
			}
		}
	}
}

// checkNotOverstated demands that no long loss is stated for a copy that was in sync until the owner left, however old its
// newest snapshot is. A mended member "goes on from its newest state, however old that is", says promotion.md.
func (o *oracle) checkNotOverstated(s *tarnv1.Share, from time.Time) {
	group, wasMended := o.groupOf(s.GetId()), func(m *tarnv1.Share) bool { return o.ownerOf(m).GetDamagedGuid() != 0 }
	if wasMended(s) || slices.ContainsFunc(o.log.MembersOf(s), wasMended) {
		return
	}
	if slices.Contains(o.service.heirsOf(group), o.hostOf(o.ownerOf(s))) && from.Before(o.service.shares[group].goneAt.Add(-longestLag)) {
		o.w.broken(lossIsAsStated, "the loss of %s is said to begin at %s, and its copy was in sync", s.GetName(), o.clock(from))
	}
}

// shutdown is the clean shutdown of a host in a healthy cluster, with the agents that ran then.
type shutdown struct {
	boots  int
	agents map[*machine]*process
	epochs map[string]uint64 // of the shares whose copies were in sync
}

func (o *oracle) noteShutdown(m *machine) {
	s := shutdown{m.boots, map[*machine]*process{}, map[string]uint64{}}
	for _, other := range o.w.hosts {
		s.agents[other] = other.host.process
	}
	for _, share := range o.shares() {
		if o.service.healthy.lasts(learningTime) && o.service.isSteady(share) && share.GetTree() == nil {
			s.epochs[share.GetId()] = share.GetFencing().GetEpoch()
		}
	}
	o.shutdowns[m] = s
}

// checkNoLossAfterShutdown is called for a new loss. There is none if the owner was shut down, and its copy has run since.
func (o *oracle) checkNoLossAfterShutdown(s *tarnv1.Share) {
	loss, heir := s.GetLosses()[len(s.GetLosses())-1], o.hostOf(o.ownerOf(s))
	former, _ := o.log.Replica(loss.GetReplicaId())
	last, was := o.shutdowns[o.hostOf(former)]
	untouched := was && last.boots == o.hostOf(former).boots && last.agents[heir] == heir.host.process
	if untouched && last.epochs[s.GetId()] == loss.GetReport().GetEpochFrom() && len(loss.GetReport().GetLostSnapshots()) == 0 {
		o.w.broken(lossIsAsStated, "%s is said to have lost writes after a clean shutdown", s.GetName())
	}
}

// checkForecast demands the same of the plan of a failover, and that this takes no copy far behind while one is in sync.
func (o *oracle) checkForecast(plan *tarnv1.PreviewFailoverResponse) {
	for _, s := range plan.GetShares() {
		behind, isRunning := s.GetBehind().AsDuration(), s.GetOpId() != "" // a promotion that runs keeps its target
		for _, heir := range o.service.heirsOf(s.GetShareId()) {
			isEligible := heir.name == s.GetHostName() || !isRunning && o.standsBy(o.shareWith(s.GetShareId()), heir)
			if isEligible && behind > longestLag {
				o.w.broken(lossIsAsStated, "a failover of %s is said to lose %s, and %s was in sync", s.GetShareName(), behind, heir.name)
			}
		}
	}
}

// standsBy reports whether nothing speaks against a host's copy: the host is well, and neither is on its way out.
func (o *oracle) standsBy(s *tarnv1.Share, m *machine) bool {
	record, _ := o.log.Host(m.host.id)
	isWell := o.service.hosts[m].led.lasts(learningTime) && !m.host.any()
	stays := record.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED && o.replicaOn(s, m).GetStatus() == tarnv1.Status_STATUS_AVAILABLE
	return isWell && stays
}

// checkLoss demands that the writes which a new writer lacks were stated as lost, for this very member.
func (o *oracle) checkLoss(l *ledger, m mount, missing []*version) {
	loss := &realLoss{first: missing[0], last: missing[len(missing)-1]}
	l.lost = append(l.lost, loss)
	loss.settled = !l.destroyed.IsZero() // a member that a person had destroyed has come back
	if loss.unknown = o.voidedLog.covers(loss.last); loss.unknown || loss.settled {
		return
	}
	loss.settled = l.settledAt.After(loss.last.at)
	unchecked := o.shareWith(m.share).GetUncheckedLosses()
	if i := slices.IndexFunc(unchecked, func(l *tarnv1.Loss) bool { return statementOf(l).covers(loss.last) }); i >= 0 {
		loss.unchecked = true
		o.checkCleanStop(l.writer.machine.host, m, loss, statementOf(unchecked[i]))
		return
	}
	for _, v := range missing {
		if !slices.ContainsFunc(l.stated, func(s statedLoss) bool { return s.covers(v) }) {
			o.w.broken(writesAreKept, "%s serves %s without the write of %s, whose loss was not stated", m.machine.name, o.nameOf(m.share), o.clock(v.at))
		}
	}
	o.checkNotTooLong(l, m, loss)
	// Earlier epochs are missing only if the target has never followed the last owner. Those losses had consents of their own.
	if i := slices.IndexFunc(missing, func(v *version) bool { return v.epoch+1 == m.epoch }); i >= 0 {
		o.checkConsent(m, &realLoss{first: missing[i], last: loss.last})
	}
}

// checkCleanStop judges a loss that was put down to a clean stop. An agent that has ended cleanly may be started again, and
// serve on unheard. Only its return can show that. Once another agent has registered, the stop says nothing.
func (o *oracle) checkCleanStop(former *host, m mount, loss *realLoss, said statedLoss) {
	hadStopped := !former.stoppedCleanly.IsZero() && !loss.first.at.Before(former.stoppedCleanly)
	wasBack := !former.registeredAgain.IsZero() && former.registeredAgain.Before(said.to)
	if !hadStopped || wasBack {
		o.w.broken(writesAreKept, "%s is said to have stopped cleanly, and lacks the write of %s", o.nameOf(m.share), o.clock(loss.first.at))
	}
}

func (o *oracle) noteRegistrations(before *raftfsm.View) {
	for _, m := range o.w.hosts {
		was, _ := before.Host(m.host.id)
		if is, _ := o.log.Host(m.host.id); is.GetSessionId() != was.GetSessionId() && m.host.registeredAgain.IsZero() {
			m.host.registeredAgain = time.Now()
		}
	}
}

// checkNotTooLong demands that a stated loss begins no long time before the last write that was kept. A group's root states
// the earliest time of its members.
func (o *oracle) checkNotTooLong(l *ledger, m mount, loss *realLoss) {
	kept := loss.first.parent
	isClose := func(s statedLoss) bool { return s.covers(loss.first) && s.from.After(kept.at.Add(-longestLag)) }
	if kept != nil && o.shareWith(m.share).GetTree() == nil && !slices.ContainsFunc(l.stated, isClose) {
		o.w.broken(lossIsAsStated, "%s has kept the write of %s, and its loss is said to begin long before", o.nameOf(m.share), o.clock(kept.at))
	}
}

// checkConsent demands that a failover loses no more than its plan has said, or than max_loss or tarn:auto_failover allow.
// Those two count up to the last contact, and without a third vote an owner may serve on for any time after that.
func (o *oracle) checkConsent(m mount, loss *realLoss) {
	group, _ := o.log.Share(o.groupOf(m.share))
	said := o.forecasts[group.GetFencing().GetOpId()]
	if member := o.shareWith(m.share); group.GetFencing().GetAutomatic() && !o.isMendedOffInstant(member) && !o.isNewOffInstant(member) {
		said.longest = new(failoverLimit)
	}
	if loss.first.at.Before(said.keptUntil) {
		o.w.broken(lossIsAsStated, "%s has lost the write of %s, and the plan kept all up to %s",
			o.nameOf(m.share), o.clock(loss.first.at), o.clock(said.keptUntil))
	}
	if span := loss.last.at.Sub(loss.first.at); said.longest != nil && o.w.cluster.hasThirdVote() && span > *said.longest+o.w.cluster.leaseTime() {
		o.w.broken(lossIsAsStated, "%s has lost the writes of %s, and at most %s were agreed to", o.nameOf(m.share), span, *said.longest)
	}
}

// checkLossesStay demands that a loss is stated for as long as its writes are missing, until an operator has dealt with it.
func (o *oracle) checkLossesStay() {
	for s := range o.log.Shares() {
		l := o.ledgerOf(s.GetId())
		for _, loss := range l.lost {
			unknown := loss.unknown || loss.unchecked && !o.isSettling
			if loss.settled || o.isReverted(s.GetId(), loss.last) || unknown || l.head.includes(loss.last) || l.writer.epoch != s.GetFencing().GetEpoch() {
				continue
			}
			if !slices.ContainsFunc(s.GetLosses(), func(stated *tarnv1.Loss) bool { return statementOf(stated).covers(loss.last) }) {
				o.w.broken(lossIsAsStated, "%s lacks the write of %s, and no loss is stated", s.GetName(), o.clock(loss.last.at))
			}
		}
	}
}

func (o *oracle) eachLoss(change func(*realLoss)) {
	for _, l := range o.ledgers {
		for _, loss := range l.lost {
			change(loss)
		}
	}
}

// settleLosses notes that an operator acknowledges the losses of a group, or purges their data.
func (o *oracle) settleLosses(group *tarnv1.Share) {
	for _, s := range o.membersOf(group) {
		l := o.ledgerOf(s.GetId())
		l.settledAt = time.Now()
		for _, loss := range l.lost {
			loss.settled = true
		}
	}
}
