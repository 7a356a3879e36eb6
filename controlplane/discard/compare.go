package discard

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// comparison collects the differences between the state at a takeover and the last state of the same log.
type comparison struct {
	fork, last *raftfsm.View
	// blind is set if the state at the takeover is unknown. fork is the last state then.
	blind bool
	out   *tarnv1.DiscardedLog
}

// Compare returns the decisions of a log between two states. fork is nil if it is unknown. Equal states give equal ids.
func Compare(fork, last *raftfsm.View) *tarnv1.DiscardedLog {
	c := comparison{fork: cmp.Or(fork, last), last: last, blind: fork == nil}
	c.out = &tarnv1.DiscardedLog{Id: uuid.NewSHA1(uuid.NameSpaceOID, last.Hash()).String()}
	c.findDenials()
	c.findEndedCredentials()
	for s := range last.Shares() {
		c.findShare(s)
	}
	c.describe()
	return c.out
}

// findDenials also reads the audit log. Only that tells a denied rule from one that went with its share, and has a denial
// that the takeover itself has committed.
func (c *comparison) findDenials() {
	denied := c.out.GetDeniedRuleIds()
	for record := range c.last.AuditRecords(0) {
		if record.GetAction() != "deny_access" || record.GetResult() != "done" {
			continue
		}
		if rule, exists := c.last.AccessRule(record.GetObjectId()); !exists || rule.GetDenied() { // a caller may use an id again
			denied = append(denied, record.GetObjectId())
		}
	}
	for s := range c.last.Shares() {
		for before := range c.fork.AccessRulesOfShare(s.GetId()) {
			switch rule, exists := c.last.AccessRule(before.GetId()); {
			case !exists || rule.GetDenied():
				denied = append(denied, before.GetId())
			case isReadOnly(rule) && (!isReadOnly(before) || c.blind && rule.GetLevelChanged()):
				c.out.NarrowedRuleIds = append(c.out.NarrowedRuleIds, rule.GetId())
			}
		}
	}
	slices.Sort(denied)
	c.out.DeniedRuleIds = slices.Compact(denied)
}

func isReadOnly(r *tarnv1.AccessRule) bool {
	return r.GetAccessLevel() == tarnv1.AccessLevel_ACCESS_LEVEL_RO
}

func (c *comparison) findEndedCredentials() {
	for u := range c.last.Users() {
		before, now := c.fork.TokenHash(u.GetId()), c.last.TokenHash(u.GetId())
		switch {
		case u.GetRevokedAt() != nil:
			c.out.Revoked = append(c.out.Revoked, u)
		case before != "" && before != now:
			c.out.Renewals = append(c.out.Renewals, &tarnv1.DiscardedRenewal{User: u, TokenHash: now, FormerTokenHash: before})
		}
	}
	for before := range c.fork.JoinTokens() {
		if now, exists := c.last.JoinToken(before.GetHash()); !exists || now.GetUsedBy() != "" {
			c.out.EndedJoinTokens = append(c.out.EndedJoinTokens, before.GetHash())
		}
	}
}

// findShare notes the epochs, limits, ro rules and policies of a share that the surviving log may have too.
func (c *comparison) findShare(s *tarnv1.Share) {
	before, existed := c.fork.Share(s.GetId())
	if !existed {
		return
	}
	out := &tarnv1.DiscardedShare{Id: s.GetId(), StricterSpecs: stricterSpecs(before, s)}
	for _, e := range s.GetFencing().GetLineage() {
		if c.blind || e.GetEpoch() >= before.GetFencing().GetEpoch() { // the takeover may have committed that epoch
			out.Lineage = append(out.Lineage, e)
		}
	}
	if !s.GetIsSoftDeleted() {
		out.RestoredFrom = before.GetScheduledToBeDeletedAt()
	}
	c.out.Shares = append(c.out.Shares, out)
	for rule := range c.last.AccessRulesOfShare(s.GetId()) {
		if _, existed := c.fork.AccessRule(rule.GetId()); !existed && !rule.GetDenied() && isReadOnly(rule) {
			c.out.ReadOnlyRules = append(c.out.ReadOnlyRules, rule)
		}
	}
	for _, r := range c.last.ReplicasOfShare(s.GetId()) {
		former, _ := c.fork.Replica(r.GetId())
		keeps := []string{extraspec.KeepText(s, r)}
		for _, k := range r.GetFormerKeeps() {
			if k.GetUntil().AsTime().After(c.last.Time()) {
				keeps = append(keeps, k.GetKeep())
			}
		}
		for _, keep := range keeps {
			if c.blind || extraspec.Shorter(keep, extraspec.KeepText(before, former)) {
				c.out.Keeps = append(c.out.Keeps, &tarnv1.DiscardedKeep{ReplicaId: r.GetId(), Keep: keep})
			}
		}
	}
}

// isStricter reports whether extra specs give clients fewer rights than others do, by the value of one key.
func isStricter(key string, specs, others map[string]string) bool {
	switch key {
	case extraspec.SquashKey:
		return extraspec.Squash(specs) > extraspec.Squash(others)
	case extraspec.InheritRulesKey:
		decided := extraspec.Truth(specs[key]) && others[key] == extraspec.InheritUndecided
		return decided || !extraspec.InheritsRules(specs) && extraspec.InheritsRules(others)
	}
	return false
}

func stricterSpecs(before, s *tarnv1.Share) map[string]string {
	specs := map[string]string{}
	for _, key := range extraspec.AccessKeys() {
		followsGroup := raftfsm.IsMember(s) && !slices.Contains(s.GetOwnSpecKeys(), key) && !slices.Contains(before.GetOwnSpecKeys(), key)
		if !followsGroup && isStricter(key, s.GetExtraSpecs(), before.GetExtraSpecs()) {
			specs[key] = cmp.Or(s.GetExtraSpecs()[key], "root") // only tarn:squash can get stricter by its default
		}
	}
	return specs
}

func (c *comparison) note(format string, args ...any) {
	c.out.Decisions = append(c.out.Decisions, fmt.Sprintf(format, args...))
}
