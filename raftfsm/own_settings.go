package raftfsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// The datasets of a share record its own settings. Whoever may set a property of a dataset can write that record, so it
// never gives a client more than the state does.

// OwnSettings returns the settings that the datasets of a share record.
func (s *state) OwnSettings(share *tarnv1.Share) *tarnv1.OwnSettings {
	own := &tarnv1.OwnSettings{Revision: share.GetAccessRevision(), Specs: map[string]string{}}
	for rule := range s.AccessRulesOfShare(share.GetId()) {
		switch {
		case rule.GetDenied() || share.GetIsSoftDeleted():
		case powerOf(rule) == mayWrite:
			own.Writers = append(own.Writers, rule.GetAccessTo())
		default:
			own.Readers = append(own.Readers, rule.GetAccessTo())
		}
	}
	if IsMember(share) {
		s.addMemberSettings(own, share)
	} else {
		copySpecs(own.Specs, share, extraspec.AccessKeys()...)
	}
	extraspec.FitOwn(own)
	return own
}

// OffsiteSettings returns OwnSettings with the ids of rules in place of their clients. Only a read-only rule can keep a
// client from anything, so only that counts as omitted.
func (s *state) OffsiteSettings(share *tarnv1.Share) *tarnv1.OwnSettings {
	own := s.OwnSettings(share)
	if !own.GetRulesOmitted() {
		own.RuleIds = &tarnv1.RuleIds{}
	}
	for rule := range s.AccessRulesOfShare(share.GetId()) {
		switch {
		case own.GetRuleIds() == nil || rule.GetDenied() || share.GetIsSoftDeleted():
		case powerOf(rule) == mayWrite:
			own.RuleIds.Writing = append(own.RuleIds.Writing, endOfID(rule))
		default:
			own.RuleIds.Reading = append(own.RuleIds.Reading, endOfID(rule))
		}
	}
	own.Writers = nil
	extraspec.OmitRules(own)
	extraspec.FitOwn(own)
	return own
}

// withClients returns the settings of an off-site copy with the clients of those rules that the state knows.
func (s *state) withClients(share *tarnv1.Share, offsite *tarnv1.OwnSettings) *tarnv1.OwnSettings {
	ids := offsite.GetRuleIds()
	own := &tarnv1.OwnSettings{Revision: offsite.GetRevision(), Specs: offsite.GetSpecs(), RulesOmitted: ids == nil}
	for rule := range s.AccessRulesOfShare(share.GetId()) {
		if slices.Contains(ids.GetWriting(), endOfID(rule)) {
			own.Writers = append(own.Writers, rule.GetAccessTo())
		} else if slices.Contains(ids.GetReading(), endOfID(rule)) {
			own.Readers = append(own.Readers, rule.GetAccessTo())
		}
	}
	return own
}

// endOfID returns the random part of a rule's id.
func endOfID(rule *tarnv1.AccessRule) string { return rule.GetId()[max(0, len(rule.GetId())-12):] }

func (s *state) addMemberSettings(own *tarnv1.OwnSettings, m *tarnv1.Share) {
	for _, key := range m.GetOwnSpecKeys() {
		if isMemberKey(key) {
			own.Specs[key] = m.GetExtraSpecs()[key]
		}
	}
	own.Keeps = map[string]string{}
	maps.Copy(own.Keeps, m.GetAwaitedKeeps())
	for r := range s.replicasOf(m.GetId()) {
		if r.GetOwnKeep() && r.GetKeep() != "" {
			own.Keeps[poolKeyOf(r)] = r.GetKeep()
		}
	}
}

func poolKeyOf(r *tarnv1.Replica) string { return r.GetHostId() + "#" + r.GetPool() }

// returnSettings gives a new member the settings that its dataset has recorded. own may be nil.
func (tx *txn) returnSettings(id string, own *tarnv1.OwnSettings) {
	if own == nil || tx.s.minVersion < Version15 {
		return
	}
	m, _ := tx.s.Share(id)
	limit := tx.s.RulesInForce(m)
	next, withheld := tx.s.withReturnedSpecs(m, own)
	next.AwaitedKeeps = own.GetKeeps()
	group, _ := tx.s.Share(m.GetGroupId())
	tx.followSpecs(next, group, isEncrypted(m))
	tx.putShare(next)
	withheld = append(withheld, tx.returnRules(next, own, limit)...)
	if owner, _ := tx.owner(next); own.GetKeeps()[poolKeyOf(owner)] != "" {
		changed := proto.CloneOf(owner)
		tx.takeAwaitedKeep(changed)
		tx.putReplica(changed)
	}
	if len(withheld) > 0 {
		tx.tell(m, withheldText(next, own, withheld))
	}
}

// withheldText names the recorded settings that a member has not got back, and the commands that give them.
func withheldText(m *tarnv1.Share, own *tarnv1.OwnSettings, withheld []string) string {
	text := fmt.Sprintf("Member %s lacks these settings that its data had, since they give more than the share above it does: %s. "+
		"`tarn access allow %s CLIENT --level LEVEL` and `tarn share set %[3]s -e KEY=VALUE` give them again.", m.GetName(), someOf(withheld), m.GetId())
	if key := extraspec.InheritRulesKey; m.GetExtraSpecs()[key] == "false" && own.GetSpecs()[key] != "false" {
		text += fmt.Sprintf(" It inherits no access until you set %s=%s after those.", key, cmp.Or(own.GetSpecs()[key], "true"))
	}
	return text
}

// returnLimits gives the new share of a recovery those recorded extra specs that limit its clients or its members' ones.
func (tx *txn) returnLimits(s *tarnv1.Share, own *tarnv1.OwnSettings) {
	next := changeShare(s)
	for _, key := range []string{extraspec.SquashKey, extraspec.InheritRulesKey} {
		if value, has := own.GetSpecs()[key]; has && tx.s.minVersion >= Version15 && tx.s.isStricter(s, key, value) {
			setOwnSpec(next, key, value)
		}
	}
	tx.saveShare(s, next)
}

// withReturnedSpecs returns a changed member with those specs of own that give no client more, and names the others.
func (s *state) withReturnedSpecs(m *tarnv1.Share, own *tarnv1.OwnSettings) (next *tarnv1.Share, withheld []string) {
	next = changeShare(m)
	for _, key := range slices.Sorted(maps.Keys(own.GetSpecs())) {
		value, tried := own.GetSpecs()[key], changeShare(next)
		if setOwnSpec(tried, key, value); s.givesMore(tried, m, key) {
			withheld = append(withheld, key+"="+value)
		} else {
			next = tried
		}
	}
	// It inherits nothing if it loses a limit: the way that it had chosen, or an exception to rules that are yet to be made.
	_, chose := own.GetSpecs()[extraspec.InheritRulesKey]
	losesWay := chose && !slices.Contains(next.GetOwnSpecKeys(), extraspec.InheritRulesKey)
	losesException := own.GetRulesOmitted() || len(own.GetReaders()) > 0 && len(s.RulesInForce(m)) == 0
	if losesWay || losesException {
		setOwnSpec(next, extraspec.InheritRulesKey, "false")
	}
	if own.GetRulesOmitted() {
		withheld = append(withheld, "its access rules")
	}
	return next, withheld
}

// givesMore reports whether the value that the member tried has for a key gives a client more than m does.
func (s *state) givesMore(tried, m *tarnv1.Share, key string) bool {
	if key != extraspec.InheritRulesKey {
		return extraspec.GivesMore(key, tried.GetExtraSpecs()[key], m.GetExtraSpecs())
	}
	weaker := func(key string) bool {
		inherited := !slices.Contains(tried.GetOwnSpecKeys(), key)
		return inherited && extraspec.GivesMore(key, s.AccessFrom(tried).GetExtraSpecs()[key], s.AccessFrom(m).GetExtraSpecs())
	}
	return !covers(s.RulesInForce(m), s.RulesInForce(tried)) || slices.ContainsFunc(extraspec.MappingKeys(), weaker)
}

// returnRules gives a new member those rules of own that stay within limit, and names the others.
func (tx *txn) returnRules(m *tarnv1.Share, own *tarnv1.OwnSettings, limit []*tarnv1.AccessRule) (withheld []string) {
	for _, rule := range rulesOf(own) {
		if covers(limit, append(tx.s.RulesInForce(m), rule)) {
			tx.addRule(m, rule)
		} else {
			withheld = append(withheld, ruleText(rule))
		}
	}
	return withheld
}

// rulesOf returns the clients and levels of the rules in settings. The read-only ones come first, since one may be an
// exception to a wider rule.
func rulesOf(own *tarnv1.OwnSettings) (all []*tarnv1.AccessRule) {
	for _, to := range own.GetReaders() {
		all = append(all, &tarnv1.AccessRule{AccessTo: to, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RO})
	}
	for _, to := range own.GetWriters() {
		if !slices.Contains(own.GetReaders(), to) {
			all = append(all, &tarnv1.AccessRule{AccessTo: to, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW})
		}
	}
	return all
}

func ruleText(rule *tarnv1.AccessRule) string {
	if powerOf(rule) == mayWrite {
		return "rw for " + rule.GetAccessTo()
	}
	return "ro for " + rule.GetAccessTo()
}

// addRule gives a share a rule with the client and the level of asked. The caller raises the share's access revision.
func (tx *txn) addRule(s *tarnv1.Share, asked *tarnv1.AccessRule) {
	tx.putRule(&tarnv1.AccessRule{
		Id: derivedID(s.GetId(), tx.s.index, asked.GetAccessTo()), ShareId: s.GetId(), ProjectId: s.GetProjectId(), AccessType: "ip",
		AccessTo: asked.GetAccessTo(), AccessLevel: asked.GetAccessLevel(), CreatedAt: tx.now, Revision: tx.s.index,
	})
}

// takeAwaitedKeep gives a changed replica of a member the own policy that the member had on its pool before it left.
func (tx *txn) takeAwaitedKeep(r *tarnv1.Replica) {
	m, _ := tx.s.Share(r.GetShareId())
	policy, awaited := m.GetAwaitedKeeps()[poolKeyOf(r)]
	if !awaited {
		return
	}
	r.Keep, r.OwnKeep = policy, true
	next := changeShare(m)
	delete(next.AwaitedKeeps, poolKeyOf(r))
	tx.putShare(next)
}

// someOf lists the first of many texts.
func someOf(texts []string) string {
	const most = 20
	if len(texts) <= most {
		return strings.Join(texts, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(texts[:most], ", "), len(texts)-most)
}
