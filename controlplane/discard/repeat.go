package discard

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// repetition is a decision of a discarded log that the surviving log lacks.
type repetition struct {
	text string
	// commands gets the state after the earlier repetitions.
	commands func(*raftfsm.View) []*raftv1.Command
}

func repeatBy(text string, all ...*raftv1.Command) repetition {
	return repetition{text, func(*raftfsm.View) []*raftv1.Command { return all }}
}

// repetitions returns the decisions that took rights away or prevented a deletion, unless v has them.
func repetitions(v *raftfsm.View, log *tarnv1.DiscardedLog) []repetition {
	all := slices.Concat(repeatRules(v, log), repeatCredentials(v, log))
	for _, theirs := range log.GetShares() {
		if s, exists := v.Share(theirs.GetId()); exists {
			all = append(all, repeatShare(s, theirs)...)
		}
	}
	return all
}

func repeatRules(v *raftfsm.View, log *tarnv1.DiscardedLog) (all []repetition) {
	for _, id := range log.GetDeniedRuleIds() {
		rule, exists := v.AccessRule(id)
		if !exists || rule.GetDenied() {
			continue
		}
		var commands []*raftv1.Command
		for lock := range v.LocksOfRule(rule) {
			if lock.GetAction() == tarnv1.LockAction_LOCK_ACTION_DELETE {
				commands = append(commands, &raftv1.Command{Verb: &raftv1.Command_DeleteLock{DeleteLock: &raftv1.DeleteLock{Id: lock.GetId()}}})
			}
		}
		commands = append(commands, &raftv1.Command{Verb: &raftv1.Command_DenyAccess{DenyAccess: &raftv1.DenyAccess{Id: id}}})
		s, _ := v.Share(rule.GetShareId())
		all = append(all, repeatBy(fmt.Sprintf("%s was denied access to %s", rule.GetAccessTo(), shareText(s)), commands...))
	}
	for _, id := range log.GetNarrowedRuleIds() {
		if rule, exists := v.AccessRule(id); exists && !rule.GetDenied() && !isReadOnly(rule) {
			s, _ := v.Share(rule.GetShareId())
			narrow := &raftv1.UpdateAccess{Id: id, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RO}
			all = append(all, repeatBy(fmt.Sprintf("%s was limited to reading %s", rule.GetAccessTo(), shareText(s)),
				&raftv1.Command{Verb: &raftv1.Command_UpdateAccess{UpdateAccess: narrow}}))
		}
	}
	return all
}

// sortReadOnlyRules returns the repetitions of the new ro rules that limit an rw rule of v, since the most specific rule
// applies. It describes the others, which would give access.
func sortReadOnlyRules(v *raftfsm.View, log *tarnv1.DiscardedLog) (limits []repetition, grants []string) {
	for _, rule := range log.GetReadOnlyRules() {
		s, exists := v.Share(rule.GetShareId())
		if _, repeated := v.AccessRule(rule.GetId()); repeated || !exists {
			continue
		}
		if !isWithinWritable(v, s, rule, log) {
			grants = append(grants, fmt.Sprintf("%s was allowed ro access to %s", rule.GetAccessTo(), shareText(s)))
			continue
		}
		limits = append(limits, repeatBy(fmt.Sprintf("%s was limited to reading %s", rule.GetAccessTo(), shareText(s)),
			&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: rule}}}))
	}
	return limits, grants
}

// isWithinWritable reports whether an rw rule that outlasts the denials of log admits all clients of rule to s.
func isWithinWritable(v *raftfsm.View, s *tarnv1.Share, rule *tarnv1.AccessRule, log *tarnv1.DiscardedLog) bool {
	inner := extraspec.Clients(rule.GetAccessTo())
	return slices.ContainsFunc(v.RulesInForce(s), func(r *tarnv1.AccessRule) bool {
		outer := extraspec.Clients(r.GetAccessTo())
		return !isReadOnly(r) && outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr()) &&
			!slices.Contains(log.GetDeniedRuleIds(), r.GetId())
	})
}

func repeatCredentials(v *raftfsm.View, log *tarnv1.DiscardedLog) (all []repetition) {
	for _, u := range log.GetRevoked() {
		if !v.Revoked(u.GetId()) {
			revoke := &raftv1.RevokeUser{Id: u.GetId(), By: u.GetRevokedBy(), Reason: u.GetRevokedReason()}
			all = append(all, repeatBy(cmp.Or(u.GetName(), u.GetId())+" was revoked",
				&raftv1.Command{Verb: &raftv1.Command_RevokeUser{RevokeUser: revoke}}))
		}
	}
	for _, r := range log.GetRenewals() {
		if v.TokenHash(r.GetUser().GetId()) == r.GetFormerTokenHash() {
			// Without an overlap, which would go to a token that may have ended two renewals ago.
			user := &tarnv1.User{Id: r.GetUser().GetId(), ExpiresAt: r.GetUser().GetExpiresAt()}
			renew := &raftv1.PutUser{User: user, TokenHash: r.GetTokenHash(), Renew: true}
			all = append(all, repeatBy("the token of "+r.GetUser().GetName()+" was replaced",
				&raftv1.Command{Verb: &raftv1.Command_PutUser{PutUser: renew}}))
		}
	}
	for _, hash := range log.GetEndedJoinTokens() {
		if t, exists := v.JoinToken(hash); exists && t.GetUsedBy() == "" {
			all = append(all, repeatBy("a join token of role "+t.GetRole()+" was ended",
				&raftv1.Command{Verb: &raftv1.Command_RevokeJoinToken{RevokeJoinToken: &raftv1.RevokeJoinToken{Hash: hash}}}))
		}
	}
	return all
}

func repeatShare(s *tarnv1.Share, theirs *tarnv1.DiscardedShare) (all []repetition) {
	specs := theirs.GetStricterSpecs()
	for _, key := range slices.Sorted(maps.Keys(specs)) {
		if isStricter(key, specs, s.GetExtraSpecs()) {
			all = append(all, repetition{
				text:     fmt.Sprintf("%s got the extra spec %s=%s", shareText(s), key, specs[key]),
				commands: func(v *raftfsm.View) []*raftv1.Command { return setSpec(v, s.GetId(), key, specs[key]) },
			})
		}
	}
	if end := theirs.GetRestoredFrom(); end != nil && proto.Equal(end, s.GetScheduledToBeDeletedAt()) {
		all = append(all, repeatBy(shareText(s)+" was restored after a soft deletion",
			&raftv1.Command{Verb: &raftv1.Command_RestoreShare{RestoreShare: &raftv1.RestoreShare{Id: s.GetId()}}}))
	}
	return all
}

// setSpec returns the command that gives a share its own value of a key from which no field is derived.
func setSpec(v *raftfsm.View, id, key, value string) []*raftv1.Command {
	s, exists := v.Share(id)
	if !exists {
		return nil
	}
	promise := &tarnv1.Share{
		ExtraSpecs: map[string]string{}, OwnSpecKeys: append(slices.Clone(s.GetOwnSpecKeys()), key), Rpo: s.GetRpo(),
		SnapshotSupport: s.GetSnapshotSupport(), CreateShareFromSnapshotSupport: s.GetCreateShareFromSnapshotSupport(),
		RevertToSnapshotSupport: s.GetRevertToSnapshotSupport(),
	}
	maps.Copy(promise.ExtraSpecs, s.GetExtraSpecs())
	promise.ExtraSpecs[key] = value
	slices.Sort(promise.OwnSpecKeys)
	promise.OwnSpecKeys = slices.Compact(promise.OwnSpecKeys)
	set := &raftv1.SetShareSpecs{Id: id, ExpectedRevision: s.GetRevision(), Promise: promise}
	return []*raftv1.Command{{Verb: &raftv1.Command_SetShareSpecs{SetShareSpecs: set}}}
}
