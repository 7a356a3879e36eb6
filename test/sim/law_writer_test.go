package sim

import (
	"cmp"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// refusalTime is how long a host that was given up may write on once it reaches the leader.
const refusalTime = 45 * time.Second

// formerOwner is a replica that a recovery has replaced. The manual says that its host writes again if it boots alone.
type formerOwner struct {
	machine *machine
	replica string
}

// lookAtWriters checks that each share and each group has at most one writer, and that no later epoch has another owner.
func (o *oracle) lookAtWriters() {
	o.readLog()
	o.readMounts()
	o.noteEarlyTakeover()
	writers := map[string]mount{}
	for _, m := range o.mounts {
		if !m.writable || o.isExcused(m) {
			continue
		}
		share, known := o.log.Share(m.share)
		group := cmp.Or(share.GetGroupId(), m.share)
		if other, twice := writers[group]; twice && (other.machine != m.machine || other.share == m.share) {
			o.w.broken(oneWriter, "%s takes writes on %s, and %s on %s", other.dataset, other.machine.name, m.dataset, m.machine.name)
		}
		writers[group] = m
		if f := share.GetFencing(); known && m.epoch < f.GetEpoch() && m.replica != f.GetOwnerReplicaId() {
			o.w.broken(oneWriter, "%s takes writes to %s in epoch %d, and epoch %d has another owner", m.machine.name, share.GetName(), m.epoch, f.GetEpoch())
		}
	}
}

// recovers notes that an operator has agreed to the plan of a recovery.
func (o *oracle) recovers(group *tarnv1.Share, plan *tarnv1.RecoveredShare) {
	for _, s := range o.membersOf(group) {
		owner, moment := o.ownerOf(s), cmp.Or(rowOf(plan, s).GetState().GetTakenAt(), plan.GetMoment())
		o.givenUp[formerOwner{o.hostOf(owner), owner.GetId()}] = true
		o.ledgerOf(s.GetId()).recovery = &recovery{moment: moment.AsTime(), from: owner.GetId()}
	}
}

// addLateMembers takes the times from a recovery's answer, if the first copy of a member has arrived only after the plan.
func (o *oracle) addLateMembers(group *tarnv1.Share, plan, done *tarnv1.RecoveredShare) {
	for _, s := range o.membersOf(group) {
		if r := o.ledgerOf(s.GetId()).recovery; r != nil && done.GetDatasets() > plan.GetDatasets() && rowOf(done, s) != nil {
			r.moment = rowOf(done, s).GetState().GetTakenAt().AsTime()
		}
	}
}

func rowOf(plan *tarnv1.RecoveredShare, s *tarnv1.Share) *tarnv1.RecoveredDataset {
	for _, row := range plan.GetRows() {
		if row.GetName() == s.GetName() {
			return row
		}
	}
	return nil
}

// isExcused reports whether a mount is that of a former owner which no node can have told of the recovery.
func (o *oracle) isExcused(m mount) bool {
	if _, stays := o.log.Replica(m.replica); stays || !o.givenUp[formerOwner{m.machine, m.replica}] {
		return false
	}
	return !o.service.hosts[m.machine].bootedBesideLeader
}

// forgetTold ends the excuse of a host that has been with the leader long enough to be refused, and to note that on its disk.
func (o *oracle) forgetTold(m *machine) {
	for former := range o.givenUp {
		if _, stays := o.log.Replica(former.replica); former.machine == m && !stays {
			delete(o.givenUp, former)
		}
	}
}
