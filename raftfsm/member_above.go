package raftfsm

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A member takes its access and its retention policies from the nearest member above it, unless it has its own. Below
// Version15 it takes them from its group.

// Above returns the nearest member above a member, or else its group.
func (s *state) Above(member *tarnv1.Share) *tarnv1.Share {
	if s.minVersion >= Version15 {
		return s.nearestAbove(member)
	}
	group, _ := s.Share(member.GetGroupId())
	return group
}

func (s *state) nearestAbove(member *tarnv1.Share) *tarnv1.Share {
	for name, _, below := strings.CutLast(member.GetMemberName(), "/"); below; name, _, below = strings.CutLast(name, "/") {
		from := &tarnv1.Share{GroupId: member.GetGroupId(), MemberName: name}
		named := func(m *tarnv1.Share) bool { return m.GetGroupId() == from.GetGroupId() && m.GetMemberName() == name }
		for m := range s.shares.from(shareByGroup, from, named) {
			if !s.Leaves(m) {
				return m
			}
		}
	}
	group, _ := s.Share(member.GetGroupId())
	return group
}

// AccessFrom returns the share whose rules and mapping of users a member inherits.
func (s *state) AccessFrom(member *tarnv1.Share) *tarnv1.Share {
	if !extraspec.SkipsMembers(member.GetExtraSpecs()) {
		return s.Above(member)
	}
	group, _ := s.Share(member.GetGroupId())
	return group
}

// RulesInForce returns the access rules of a share that are not denied: its own, and then those that it inherits.
func (s *state) RulesInForce(share *tarnv1.Share) (all []*tarnv1.AccessRule) {
	named := map[string]bool{}
	for ; share != nil; share = s.AccessFrom(share) {
		for rule := range s.AccessRulesOfShare(share.GetId()) {
			if !rule.GetDenied() && !named[rule.GetAccessTo()] {
				named[rule.GetAccessTo()], all = true, append(all, rule)
			}
		}
		if !IsMember(share) || !extraspec.InheritsRules(share.GetExtraSpecs()) {
			break
		}
	}
	return all
}

// InheritedSpecs returns the extra specs that a member has where it has no value of its own.
func (s *state) InheritedSpecs(member *tarnv1.Share) map[string]string {
	group, _ := s.Share(member.GetGroupId())
	specs := map[string]string{}
	maps.Copy(specs, group.GetExtraSpecs())
	copySpecs(specs, s.Above(member), extraspec.KeepKey)
	copySpecs(specs, s.AccessFrom(member), extraspec.MappingKeys()...)
	return specs
}

// copySpecs gives specs the values that a share has for some keys, or lacks.
func copySpecs(specs map[string]string, from *tarnv1.Share, keys ...string) {
	for _, key := range keys {
		delete(specs, key)
		if value, has := from.GetExtraSpecs()[key]; has {
			specs[key] = value
		}
	}
}

// specsBelow returns the extra specs of a member: the inherited ones, with its own values of extraspec.MemberKeys.
func (s *state) specsBelow(group, member *tarnv1.Share) map[string]string {
	own := slices.DeleteFunc(slices.Clone(member.GetOwnSpecKeys()), func(key string) bool { return !isMemberKey(key) })
	// The value of InheritRulesKey decides where the others come from.
	placed := &tarnv1.Share{GroupId: group.GetId(), MemberName: member.GetMemberName(), ExtraSpecs: group.GetExtraSpecs()}
	if slices.Contains(own, extraspec.InheritRulesKey) {
		placed.ExtraSpecs = member.GetExtraSpecs()
	}
	specs := s.InheritedSpecs(placed)
	copySpecs(specs, member, own...)
	return specs
}

// setOwnSpec gives a changed share its own value of a key. The value "" unsets it.
func setOwnSpec(next *tarnv1.Share, key, value string) {
	specs := map[string]string{}
	maps.Copy(specs, next.GetExtraSpecs())
	if specs[key] = value; value == "" {
		delete(specs, key)
	}
	next.ExtraSpecs = specs
	next.OwnSpecKeys = slices.Compact(slices.Sorted(slices.Values(append(next.OwnSpecKeys, key))))
}

// follow gives a member the settings that it inherits now. With now, a policy that it loses gets no grace period.
func (tx *txn) follow(m *tarnv1.Share, now bool) {
	group, _ := tx.s.Share(m.GetGroupId())
	next := changeShare(m)
	tx.followSpecs(next, group, isEncrypted(m))
	tx.followKeep(m, tx.saveShare(m, next), now)
}

// spreadBelow passes the result of a command on to the members below a share, which is a group or one of its members.
// r is the replica that the command has named, as it was before.
func (tx *txn) spreadBelow(share *tarnv1.Share, r *tarnv1.Replica, args proto.Message) *Error {
	switch c := args.(type) {
	case *raftv1.AllowAccess, *raftv1.UpdateAccess, *raftv1.DenyAccess:
		tx.followBelow(share, false)
	case *raftv1.SetShareSpecs:
		tx.followBelow(share, c.GetNow())
	case *raftv1.SetReplicaKeep:
		return tx.spreadKeepBelow(share, r, c.GetNow())
	}
	return nil
}

// followBelow makes the members below a share follow its change. now holds for those that have its policy.
func (tx *txn) followBelow(share *tarnv1.Share, now bool) {
	hasty := map[string]bool{share.GetId(): now}
	for _, m := range tx.s.MembersBelow(share) {
		hasty[m.GetId()] = hasty[tx.s.Above(m).GetId()] && !HasOwnPolicy(m)
		tx.follow(m, hasty[m.GetId()])
	}
}

// spreadKeepBelow passes the new policy of a replica on to the replicas beside it that have followed it. old is that replica
// before the change.
func (tx *txn) spreadKeepBelow(share *tarnv1.Share, old *tarnv1.Replica, now bool) *Error {
	changed, _ := tx.s.Replica(old.GetId())
	hasty := map[string]bool{share.GetId(): now} // it has the shares that follow
	for _, m := range tx.s.MembersBelow(share) {
		r := tx.s.Beside(m, old)
		aboveIsHasty, aboveFollows := hasty[tx.s.Above(m).GetId()]
		if r == nil || !aboveFollows {
			continue
		}
		if KeepsApart(r, old) {
			tx.markOwnKeep(r)
			continue
		}
		hasty[m.GetId()] = aboveIsHasty && !HasOwnPolicy(m)
		if _, err := tx.changeKeep(m, r, &tarnv1.Replica{Keep: changed.GetKeep()}, hasty[m.GetId()]); err != nil {
			return err
		}
	}
	return nil
}

// KeepsApartBelow reports whether the replica of a member beside r, a replica of its group, does not follow the policy of r.
func (s *state) KeepsApartBelow(member *tarnv1.Share, r *tarnv1.Replica) bool {
	for m := member; IsMember(m); m = s.Above(m) {
		if KeepsApart(s.Beside(m, r), r) {
			return true
		}
	}
	return false
}

// HasGroupsPolicy reports whether a member has the tarn:keep of its group because no member on the way has its own.
func (s *state) HasGroupsPolicy(member *tarnv1.Share) bool {
	return !IsMember(member) || !HasOwnPolicy(member) && s.HasGroupsPolicy(s.Above(member))
}
