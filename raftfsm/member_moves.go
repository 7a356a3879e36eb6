package raftfsm

import (
	"fmt"
	"slices"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// A member can get another one above it: by a rename, because one comes or goes, or by the step to Version15. That lets no
// client in, and shortens no history.

// standing is what a member has inherited before such a change.
type standing struct {
	above string
	rules []*tarnv1.AccessRule
}

// standings returns the standing of each member of a group, by id.
func (s *state) standings(group *tarnv1.Share) map[string]standing {
	all, rules := map[string]standing{}, map[string][]*tarnv1.AccessRule{}
	for _, m := range s.MembersOf(group) {
		from := s.AccessFrom(m)
		if _, known := rules[from.GetId()]; !known {
			rules[from.GetId()] = s.RulesInForce(from)
		}
		all[m.GetId()] = standing{s.Above(m).GetId(), rules[from.GetId()]}
	}
	return all
}

// reshape runs a change of a group's tree, and then makes the members follow those that are above them now.
func (tx *txn) reshape(group *tarnv1.Share, change func() *Error) *Error {
	if tx.s.minVersion < Version15 || group.GetTree() == nil {
		return change()
	}
	before := tx.s.standings(group)
	if err := change(); err != nil {
		return err
	}
	moved := map[string]bool{}
	for _, m := range tx.s.MembersOf(group) {
		was, existed := before[m.GetId()]
		switch above := tx.s.Above(m).GetId(); {
		case existed && was.above != above:
			moved[m.GetId()] = true
			tx.moveBelow(m, was)
		case moved[above]:
			moved[m.GetId()] = true
			tx.follow(m, false)
		}
	}
	return nil
}

// moveBelow makes a member follow another one. Where that would give more than it had, it gets a value of its own.
func (tx *txn) moveBelow(m *tarnv1.Share, was standing) {
	group, _ := tx.s.Share(m.GetGroupId())
	next := changeShare(m)
	before := tx.s.withOwnRules(m, was.rules)
	switch {
	case !extraspec.InheritsRules(m.GetExtraSpecs()) || covers(before, tx.s.RulesInForce(m)):
	case covers(before, tx.s.withOwnRules(m, tx.s.RulesInForce(group))):
		setOwnSpec(next, extraspec.InheritRulesKey, extraspec.InheritUndecided)
	default:
		setOwnSpec(next, extraspec.InheritRulesKey, "false")
		tx.tell(m, fmt.Sprintf("Member %s has only its own access rules now, because its new place in the tree has more clients than it had. "+
			"`tarn share set %s -e %s=true` lets those in.", m.GetName(), m.GetId(), extraspec.InheritRulesKey))
	}
	had, gets := m.GetExtraSpecs(), tx.s.specsBelow(group, next)
	for _, key := range extraspec.MappingKeys() {
		if extraspec.GivesMore(key, gets[key], had) {
			setOwnSpec(next, key, had[key])
		}
	}
	if extraspec.Shorter(had[extraspec.KeepKey], gets[extraspec.KeepKey]) {
		setOwnSpec(next, extraspec.KeepKey, had[extraspec.KeepKey])
	}
	next.AccessRevision = tx.s.index
	tx.follow(tx.saveShare(m, next), false)
}

// withOwnRules returns the rules that a member would have if it inherited these. A more specific inherited rule outranks
// one of its own, so only the two together tell who has access.
func (s *state) withOwnRules(m *tarnv1.Share, inherited []*tarnv1.AccessRule) []*tarnv1.AccessRule {
	own := slices.DeleteFunc(slices.Collect(s.AccessRulesOfShare(m.GetId())), (*tarnv1.AccessRule).GetDenied)
	return slices.Concat(inherited, own) // of two rules for the same clients, grantsOf takes the later
}

// keepMembersAsTheyAre takes the step to Version15. A member whose access would change stays with that of its group until a
// person decides, and one whose policy would change gets the present one as its own.
func (tx *txn) keepMembersAsTheyAre() {
	for _, m := range slices.Collect(tx.s.shares.from(shareByGroup, &tarnv1.Share{}, IsMember)) { // parents come first
		above := tx.s.Above(m)
		if !IsMember(above) || tx.s.Leaves(m) {
			continue
		}
		group, _ := tx.s.Share(m.GetGroupId())
		next := changeShare(m)
		differs := func(key string) bool { return tx.s.specsBelow(group, next)[key] != m.GetExtraSpecs()[key] }
		ofAbove, ofGroup := tx.s.withOwnRules(m, tx.s.RulesInForce(above)), tx.s.withOwnRules(m, tx.s.RulesInForce(group))
		sameAccess := covers(ofAbove, ofGroup) && covers(ofGroup, ofAbove) && !slices.ContainsFunc(extraspec.MappingKeys(), differs)
		if !sameAccess && extraspec.InheritsRules(m.GetExtraSpecs()) {
			setOwnSpec(next, extraspec.InheritRulesKey, extraspec.InheritUndecided)
		}
		for _, key := range append(extraspec.MappingKeys(), extraspec.KeepKey) {
			if differs(key) {
				setOwnSpec(next, key, m.GetExtraSpecs()[key])
			}
		}
		tx.saveShare(m, next)
	}
}

// tell adds a message about a change of a share's access that nobody has asked for.
func (tx *txn) tell(s *tarnv1.Share, text string) {
	tx.addMessage(&tarnv1.UserMessage{
		Id: derivedID(s.GetId(), tx.s.index, text), ProjectId: s.GetProjectId(), MessageLevel: "ERROR", ResourceType: "SHARE", ResourceId: s.GetId(),
		ActionId: "003", DetailId: "001", // Manila's update of access rules, and its unknown error
		UserMessage: text,
	})
}
