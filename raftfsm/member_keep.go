package raftfsm

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The replica of a member has the Replica.keep of the replica above it on that pool, and the member has the tarn:keep of the
// share above it. Since Version14 each can have its own.

// HasOwnPolicy reports whether a member has a tarn:keep of its own.
func HasOwnPolicy(member *tarnv1.Share) bool {
	return IsMember(member) && slices.Contains(member.GetOwnSpecKeys(), extraspec.KeepKey)
}

// KeepsApart reports whether the replica r of a member does not follow the policy of ofGroup, its group's replica on that
// pool. One that got its policy below Version14 is known only by the difference. r may be nil.
func KeepsApart(r, ofGroup *tarnv1.Replica) bool {
	return r != nil && (r.GetOwnKeep() || r.GetKeep() != ofGroup.GetKeep())
}

// ownKeep returns Replica.keep and Replica.own_keep after a command that names the replica r of s.
func (tx *txn) ownKeep(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.SetReplicaKeep) (keep string, own bool, err *Error) {
	if !c.GetFollowGroup() {
		return c.GetKeep(), tx.s.minVersion >= Version14 && IsMember(s) && c.GetKeep() != "", nil
	}
	if _, ok := tx.s.Share(s.GetGroupId()); !ok || !IsMember(s) {
		return "", false, refuseFor(cause.Unsupported, "follow_group", "share %q is no member of a group; `--keep share` selects its policy", s.GetName())
	}
	return tx.s.BesideAbove(s, r).GetKeep(), false, nil
}

// BesideAbove returns the nearest replica above a member on the pool of r, or nil.
func (s *state) BesideAbove(member *tarnv1.Share, r *tarnv1.Replica) *tarnv1.Replica {
	above := s.Above(member)
	if beside := s.Beside(above, r); beside != nil || !IsMember(above) {
		return beside
	}
	return s.BesideAbove(above, r)
}

// spreadKeep passes a change of ofGroup's policy on to the replica r of a member, unless that has its own. It serves
// below Version15.
func (tx *txn) spreadKeep(m *tarnv1.Share, r, ofGroup *tarnv1.Replica, c *raftv1.SetReplicaKeep) *Error {
	if tx.s.minVersion < Version14 || !KeepsApart(r, ofGroup) {
		_, err := tx.changeKeep(m, r, &tarnv1.Replica{Keep: c.GetKeep()}, c.GetNow() && !HasOwnPolicy(m))
		return err
	}
	tx.markOwnKeep(r)
	return nil
}

// markOwnKeep records that a policy is the replica's own. The one above may get the same policy, and then another.
func (tx *txn) markOwnKeep(r *tarnv1.Replica) {
	if !r.GetOwnKeep() && r.GetKeep() != "" {
		next := proto.CloneOf(r)
		next.OwnKeep = true
		tx.saveReplica(r, next)
	}
}

// inheritKeep gives the new copy r of a member the policy above it, or the member's own on the pool of ofGroup's predecessor.
func (tx *txn) inheritKeep(m *tarnv1.Share, r, ofGroup *tarnv1.Replica) {
	if tx.s.minVersion < Version14 {
		return
	}
	r.Keep = tx.s.BesideAbove(m, ofGroup).GetKeep() // an off-site host's default would count as its own
	former, _ := tx.s.Replica(cmp.Or(ofGroup.GetMetadata()[extraspec.ReplacesKey], ofGroup.GetMovesFrom(), ofGroup.GetSpareFor()))
	if own := tx.s.Beside(m, former); former.GetShareId() == ofGroup.GetShareId() && KeepsApart(own, tx.s.BesideAbove(m, former)) {
		r.Keep, r.OwnKeep = own.GetKeep(), own.GetKeep() != ""
	}
	tx.takeAwaitedKeep(r)
}

// maxFormerPolicies limits Share.former_member_policies.
const maxFormerPolicies = 1000

// notePolicy records in a changed group the own policies that a leaving member has on its owner, at Version14. Since then
// its dataset does that.
func (tx *txn) notePolicy(group, m *tarnv1.Share) {
	if tx.s.minVersion != Version14 {
		return
	}
	own := &tarnv1.FormerMemberPolicy{}
	if HasOwnPolicy(m) {
		own.OfShare = cmp.Or(extraspec.KeepText(m, nil), extraspec.KeepNone)
	}
	if owner, _ := tx.owner(m); owner.GetOwnKeep() {
		own.OfActiveReplica = owner.GetKeep()
	}
	policies := map[string]*tarnv1.FormerMemberPolicy{}
	maps.Copy(policies, group.GetFormerMemberPolicies())
	if delete(policies, m.GetMemberName()); proto.Size(own) > 0 && len(policies) < maxFormerPolicies {
		policies[m.GetMemberName()] = own
	}
	group.FormerMemberPolicies = policies
}

// returnPolicy gives the first replica of a new member the own policy of its predecessor's active replica.
func (tx *txn) returnPolicy(replicaID string, former *tarnv1.FormerMemberPolicy) {
	if r, _ := tx.s.Replica(replicaID); former.GetOfActiveReplica() != "" {
		next := proto.CloneOf(r)
		next.Keep, next.OwnKeep = former.GetOfActiveReplica(), true
		tx.putReplica(next)
	}
}

// takeFormerPolicy removes the policies that notePolicy has stored for the name of the new member m, whose replica is r. It
// returns those that keep a state that m would not, or nil: the dataset may be a namesake.
func (tx *txn) takeFormerPolicy(m *tarnv1.Share, r *tarnv1.Replica) *tarnv1.OwnSettings {
	group, _ := tx.s.Share(m.GetGroupId())
	former, stored := group.GetFormerMemberPolicies()[m.GetMemberName()]
	if !stored {
		return nil
	}
	next := changeShare(group)
	delete(next.FormerMemberPolicies, m.GetMemberName())
	tx.saveShare(group, next)
	own := &tarnv1.OwnSettings{}
	if policy := former.GetOfShare(); extraspec.Shorter(policy, extraspec.KeepText(m, nil)) {
		own.Specs = map[string]string{extraspec.KeepKey: policy}
	}
	if owner, _ := tx.s.Replica(r.GetId()); extraspec.Shorter(former.GetOfActiveReplica(), extraspec.KeepText(m, owner)) {
		own.Keeps = map[string]string{poolKeyOf(owner): former.GetOfActiveReplica()}
	}
	return own
}

// recoverPolicy gives a member the own tarn:keep that the label of its copy has, if any.
func (tx *txn) recoverPolicy(member, said *tarnv1.Share) {
	if policy := said.GetExtraSpecs()[extraspec.KeepKey]; policy != "" && tx.s.minVersion >= Version14 {
		member.ExtraSpecs[extraspec.KeepKey], member.OwnSpecKeys = policy, []string{extraspec.KeepKey}
	}
}

// checkKeptNames refuses a new policy with a rule keep:PREFIX while a host of the share would ignore that. Any of them may
// have to send the snapshots.
func (tx *txn) checkKeptNames(field string, s *tarnv1.Share, old, next string) *Error {
	if old == next || !extraspec.KeepsNames(next) {
		return nil
	}
	for r := range tx.s.replicasOf(s.GetId()) {
		if h, _ := tx.s.Host(r.GetHostId()); h.GetCapabilities()[extraspec.KeepsNamesCapability] != "true" {
			return refuseFor(cause.NeedsUpgrade, field, "the agent of host %s does not know the rule keep:PREFIX yet; upgrade it", h.GetName())
		}
	}
	return nil
}

// inheritFormerKeeps gives the first replica of a new member the grace of its group's former policies. Its dataset may
// have been a member before, and have their history.
func (tx *txn) inheritFormerKeeps(replicaID string, ofGroup *tarnv1.Replica) {
	former := slices.DeleteFunc(slices.Clone(ofGroup.GetFormerKeeps()), (*tarnv1.FormerKeep).GetRecovered)
	if r, _ := tx.s.Replica(replicaID); tx.s.minVersion >= Version14 && len(former) > 0 {
		next := proto.CloneOf(r)
		next.FormerKeeps = former
		tx.putReplica(next)
	}
}
