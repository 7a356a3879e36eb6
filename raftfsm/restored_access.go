package raftfsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// A restored state may have rights that were taken away after the backup. The datasets have recorded that.

// IsAfterBackup reports whether settings of a revision are later than those that were restored for a share.
func IsAfterBackup(s *tarnv1.Share, revision uint64) bool {
	f := s.GetFencing()
	return f != nil && f.RestoredAccessRevision != nil && revision > f.GetRestoredAccessRevision()
}

// withdrawal has the changes that leave a share with no right that later settings lack.
type withdrawal struct {
	denied, narrowed []*tarnv1.AccessRule
	// exceptions are new read-only rules for clients that could write.
	exceptions []*tarnv1.AccessRule
	specs      []string // keys
}

// Withdraws reports whether settings from after the backup lack a right that a restored share gives.
func (s *state) Withdraws(share *tarnv1.Share, later *tarnv1.OwnSettings) bool {
	w := s.withdrawalOf(share, later)
	return len(w.denied)+len(w.narrowed)+len(w.exceptions)+len(w.specs) > 0
}

func (s *state) withdrawalOf(share *tarnv1.Share, later *tarnv1.OwnSettings) (w withdrawal) {
	if !IsAfterBackup(share, later.GetRevision()) || share.GetIsSoftDeleted() {
		return w
	}
	for _, key := range extraspec.AccessKeys() {
		if value, own := s.laterSpec(share, later, key); own && s.isStricter(share, key, value) {
			w.specs = append(w.specs, key)
		}
	}
	named := map[string]bool{}
	for rule := range s.AccessRulesOfShare(share.GetId()) {
		named[rule.GetAccessTo()] = named[rule.GetAccessTo()] || !rule.GetDenied()
		switch reads := slices.Contains(later.GetReaders(), rule.GetAccessTo()); {
		case rule.GetDenied() || rule.GetRevision() > later.GetRevision() || later.GetRulesOmitted():
		case !reads && !slices.Contains(later.GetWriters(), rule.GetAccessTo()):
			w.denied = append(w.denied, rule)
		case reads && powerOf(rule) == mayWrite:
			w.narrowed = append(w.narrowed, rule)
		}
	}
	staying := grantsOf(slices.DeleteFunc(s.RulesInForce(share), func(r *tarnv1.AccessRule) bool { return slices.Contains(w.denied, r) }))
	for _, rule := range rulesOf(later) {
		if powerOf(rule) == mayRead && !named[rule.GetAccessTo()] && staying.at(extraspec.Clients(rule.GetAccessTo())) == mayWrite {
			w.exceptions = append(w.exceptions, rule)
		}
	}
	return w
}

// laterSpec returns the value that a share has for a key by later settings. It returns false if a member goes on inheriting it.
func (s *state) laterSpec(share *tarnv1.Share, later *tarnv1.OwnSettings, key string) (value string, own bool) {
	if value, own = later.GetSpecs()[key]; own || !IsMember(share) {
		return value, true
	}
	return s.InheritedSpecs(share)[key], slices.Contains(share.GetOwnSpecKeys(), key)
}

// isStricter reports whether another value of a key would take a right from the clients of a share.
func (s *state) isStricter(share *tarnv1.Share, key, value string) bool {
	tried := changeShare(share)
	setOwnSpec(tried, key, value)
	switch {
	case value == share.GetExtraSpecs()[key]:
		return false
	case key != extraspec.InheritRulesKey:
		return extraspec.GivesMore(key, share.GetExtraSpecs()[key], tried.GetExtraSpecs())
	case !extraspec.InheritsRules(share.GetExtraSpecs()):
		return false
	}
	return !extraspec.InheritsRules(tried.GetExtraSpecs()) || IsMember(share) && s.givesMore(share, tried, key)
}

// withoutGain returns a stricter value of a key. If that also gives a right, it returns the value that gives none.
func (s *state) withoutGain(share *tarnv1.Share, key, value string) string {
	tried := changeShare(share)
	switch setOwnSpec(tried, key, value); {
	case key == extraspec.InheritRulesKey && IsMember(share) && s.givesMore(tried, share, key):
		return "false"
	case extraspec.GivesMore(key, value, share.GetExtraSpecs()):
		return ""
	}
	return value
}

// withdraw takes from a restored share the rights that later settings lack. A lock does not prevent that: it was lifted then.
func (tx *txn) withdraw(s *tarnv1.Share, later *tarnv1.OwnSettings) {
	if tx.s.minVersion < Version15 || !Unsettled(s) || !tx.s.Withdraws(s, later) {
		return
	}
	w, next := tx.s.withdrawalOf(s, later), changeShare(s)
	var done []string
	for _, key := range w.specs {
		value, _ := tx.s.laterSpec(s, later, key)
		value = tx.s.withoutGain(s, key, value)
		setOwnSpec(next, key, value)
		done = append(done, key+"="+value)
	}
	for _, rule := range w.denied {
		ended := proto.CloneOf(rule)
		ended.Denied, ended.UpdatedAt, ended.Revision = true, tx.now, tx.s.index
		tx.putRule(ended)
		done = append(done, "no access for "+rule.GetAccessTo())
	}
	for _, rule := range w.narrowed {
		narrowed := proto.CloneOf(rule)
		narrowed.AccessLevel, narrowed.LevelChanged, narrowed.UpdatedAt, narrowed.Revision = tarnv1.AccessLevel_ACCESS_LEVEL_RO, true, tx.now, tx.s.index
		tx.putRule(narrowed)
		done = append(done, ruleText(narrowed))
	}
	for _, rule := range w.exceptions {
		tx.addRule(s, rule)
		done = append(done, ruleText(rule))
	}
	next.AccessRevision = tx.s.index
	if next = tx.saveShare(s, next); IsMember(next) {
		tx.follow(next, false)
	}
	if s.GetGroupId() != "" {
		tx.followBelow(next, false)
	}
	tx.tell(s, fmt.Sprintf("The control plane was restored from a backup. tarn has repeated these later limits of the share: %s.", someOf(done)))
}
