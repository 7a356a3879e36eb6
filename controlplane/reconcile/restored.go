package reconcile

import (
	"fmt"
	"slices"
	"strings"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// epochReport is a host's statement of the epoch of a replica's data.
type epochReport struct {
	replica *tarnv1.Replica
	report  *tarnv1.ReplicaReport
	epoch   uint64
}

// lastEpoch is higher than any epoch that a share can reach. A host that reports more is broken or
// hostile, and incrementing its epoch could overflow.
const lastEpoch = 1 << 48

// reportedEpoch returns the epoch of a replica's data according to its report. It returns false while
// that is unknown: the host is silent, its pool is unavailable, the dataset was renamed, or the epoch
// is implausible. A dataset that is missing or not yet created has epoch 0.
func reportedEpoch(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) (epochReport, bool) {
	s := epochReport{replica: rep, report: report, epoch: report.GetObservedEpoch()}
	missing := report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING && !report.GetError().GetRetrying()
	switch {
	case report == nil || s.epoch > lastEpoch:
		return s, false
	case report.GetHeadGuid() != 0, report.GetMirror() != nil && s.epoch != 0:
		return s, true
	case report.GetGone(), missing, report.GetError() == nil && rep.GetLaunchedAt() == nil:
		s.epoch = 0
		return s, true
	}
	return s, false
}

// settleRestored records which replicas of a share have reported their epochs after a restore, and
// whether one has an epoch that the state does not know. That is possible only after a restore or two
// concurrent takeovers, because epochs are committed before hosts learn of them. During a promotion
// the next epoch counts as known, since both sides use it as their floor.
func (r *round) settleRestored(s *shareFacts) {
	if s.fencing == nil || r.withdrawRights(s) {
		return
	}
	var newest *epochReport
	var heard []string
	for _, rep := range s.atHome() {
		said, ok := reportedEpoch(rep, s.report(rep.GetId()))
		if !ok {
			continue
		}
		if slices.Contains(s.fencing.GetUnheardReplicaIds(), rep.GetId()) && r.allHostsReported() && !r.awaitsAbove(s, rep) {
			heard = append(heard, rep.GetId())
		}
		if newest == nil || s.newer(&said, newest) {
			newest = &said
		}
	}
	if raftfsm.Mirrored(s.Share) && newest != nil {
		heard = s.settleMirror(heard, newest)
	}
	known := s.fencing.GetEpoch()
	if s.fenced() {
		known++
	}
	if local := s.epochOfLocalCopies(); local > known && (newest == nil || local > newest.epoch) && r.passForeignEpoch(s, local) {
		return
	}
	found := &raftv1.FoundEpochs{ExpectedEpoch: s.fencing.GetEpoch(), HeardReplicaIds: heard}
	if newest != nil && newest.epoch > known {
		if r.passForeignEpoch(s, newest.epoch) {
			return
		}
		found.NewerEpoch, found.NewerReplicaId, found.HeadGuid = newest.epoch, newest.replica.GetId(), newest.report.GetHeadGuid()
	}
	found.Unknown = r.newUnknownReplicas(s, known)
	if len(heard) > 0 || len(found.GetUnknown()) > 0 || s.news(found) {
		r.proposeFound(s, found)
	}
}

// epochOfLocalCopies returns the highest epoch that a local copy reports. Such a copy refuses assignments of an earlier one.
func (s *shareFacts) epochOfLocalCopies() (epoch uint64) {
	for _, rep := range s.replicas {
		if !raftfsm.IsLocalCopy(rep) {
			continue
		}
		if said, ok := reportedEpoch(rep, s.report(rep.GetId())); ok {
			epoch = max(epoch, said.epoch)
		}
	}
	return epoch
}

// settleMirror returns those of the heard replicas that may stay in a restored writable share. A brick
// with an older epoch than another may have been replaced after the backup, and then no brick knows the
// writes that it lacks; it stays unheard until an operator deletes it. So none counts as heard before
// all have reported. newest is attributed to the owner, since any brick can have the service address.
func (s *shareFacts) settleMirror(heard []string, newest *epochReport) []string {
	newest.replica = s.replica(s.owner())
	if len(heard) < len(s.fencing.GetUnheardReplicaIds()) {
		return nil
	}
	epoch := max(newest.epoch, s.fencing.GetNewerEpoch())
	return slices.DeleteFunc(heard, func(id string) bool {
		return s.report(id).GetObservedEpoch() < epoch && epoch > s.fencing.GetEpoch() && raftfsm.SlotOf(s.Share, id) != nil
	})
}

// newer reports whether a is more likely the last owner than b. The higher epoch wins, then the
// replica that reports itself active, then the owner in the state.
func (s *shareFacts) newer(a, b *epochReport) bool {
	switch active := tarnv1.Role_ROLE_ACTIVE; {
	case a.epoch != b.epoch:
		return a.epoch > b.epoch
	case (a.report.GetObservedRole() == active) != (b.report.GetObservedRole() == active):
		return a.report.GetObservedRole() == active
	}
	return a.replica.GetId() == s.owner()
}

// news reports whether found is worth a transition: it differs from the state, or lets the owner
// resume.
func (s *shareFacts) news(found *raftv1.FoundEpochs) bool {
	switch {
	case found.GetNewerEpoch() == 0:
		return false
	case found.GetNewerEpoch() > s.fencing.GetNewerEpoch():
		return true
	case found.GetNewerEpoch() < s.fencing.GetNewerEpoch():
		return false
	}
	return found.GetNewerReplicaId() != s.fencing.GetNewerReplicaId() ||
		found.GetNewerReplicaId() == s.owner() && !s.fenced() && len(s.fencing.GetUnheardReplicaIds()) == 0 && len(raftfsm.Undecided(s.Share)) == 0
}

func (r *round) proposeFound(s *shareFacts, found *raftv1.FoundEpochs) {
	r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), Found: found})
	if len(found.GetUnknown()) > 0 {
		r.reportFailure(s, shareResource(s), actionPromote,
			"The control plane was restored from a backup, and a host has newer data of this share, in a replica that the backup does not know. Nobody may write until the operator has decided about it.")
	}
	if found.GetNewerEpoch() > s.fencing.GetNewerEpoch() && found.GetNewerReplicaId() != s.owner() {
		r.reportFailure(s, shareResource(s), actionPromote,
			"The control plane was restored from a backup that is older than a promotion of this share. Another replica than the active one has its newest data, so that nobody may write. Ask the operator to promote that replica by force.")
	}
}

// describeUnsettled returns the reason why a restored share is waiting, with advice for the operator.
func (r *round) describeUnsettled(s *shareFacts, detail bool) string {
	f := s.fencing
	if raftfsm.Recovering(s.Share) {
		return r.describeRecovery(s, detail)
	}
	if text := r.describeUndecided(s, detail); text != "" {
		return text
	}
	if f.GetNewerEpoch() != 0 && f.GetNewerReplicaId() != s.owner() {
		return fmt.Sprintf("an operator: the control plane was restored from a backup of epoch %d, and replica %s has data of epoch %d; promote that one with --force",
			f.GetEpoch(), r.describeReplica(s, f.GetNewerReplicaId(), detail), f.GetNewerEpoch())
	}
	var names []string
	for _, id := range f.GetUnheardReplicaIds() {
		names = append(names, r.describeReplica(s, id, detail))
	}
	if !r.allHostsReported() {
		return "every host to say what it has, after the restore; " + restoredPatience.String() + " at the most"
	}
	if len(names) == 0 {
		return "the leader to take up what the hosts said after the restore"
	}
	return "the word of every host after the restore, whether it has newer data: not yet of replica " + strings.Join(names, ", ") +
		"; start their hosts, or, if they are lost for good, delete these replicas with --force"
}

// describeRecovery returns the reason why a share that is being recovered is waiting.
func (r *round) describeRecovery(s *shareFacts, detail bool) string {
	const deleted = "an operator, because the replica that it was reading has been deleted; "
	giveUp := "end this recovery with `tarn share delete " + s.GetId() + " --force`"
	if source, exists := r.view.Replica(s.fencing.GetRecoveringFrom()); exists {
		text := "its data, from the copy " + r.describeReplica(s, source.GetId(), detail)
		if r.missesLentCopy(s.Share) {
			return text + ", which that host cannot find; if the copy has been deleted, " + giveUp
		}
		for _, m := range r.view.MembersOf(s.Share) {
			if r.missesLentCopy(m) {
				return text + ", in which that host cannot find the member " + m.GetMemberName() + "; if that has been deleted, " + giveUp
			}
		}
		if owner, ok := s.ownerReplica(); ok && r.flawsOf(s, owner)&flawTooOpen != 0 {
			return "an operator, because local accounts would get in; `tarn status` has the remedy"
		}
		return text
	}
	if slices.ContainsFunc(s.replicas, raftfsm.IsOffsite) {
		return deleted + "repeat the recovery from its other off-site copy"
	}
	return deleted + giveUp + ", and then repeat it if the copy is still on its host"
}

// missesLentCopy reports whether a share is being recovered from a borrowed copy for which the host reports an error.
func (r *round) missesLentCopy(share *tarnv1.Share) bool {
	source, _ := r.view.Replica(share.GetFencing().GetRecoveringFrom())
	return raftfsm.Lends(source) && r.facts(share).report(source.GetId()).GetError() != nil
}

// describeReplica returns a replica's id and zone. With detail, which is for operators, it adds the
// host.
func (r *round) describeReplica(s *shareFacts, id string, detail bool) string {
	for _, rep := range s.replicas {
		if rep.GetId() != id {
			continue
		}
		text := id + " in zone " + rep.GetAvailabilityZone()
		if host, ok := r.view.Host(rep.GetHostId()); ok && detail {
			text += " on host " + host.GetName()
		}
		return text
	}
	return id
}
