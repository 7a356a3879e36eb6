package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxRules bounds the access rules of a share, including those being denied. A host receives all its
// assignments in one response, which a single project's share must not make too large.
const maxRules = 1024

func (tx *txn) allowAccess(c *raftv1.AllowAccess) (*tarnv1.AccessRule, *Error) {
	asked := c.GetAccessRule()
	if err := checkRule(asked); err != nil {
		return nil, err
	}
	mine, _ := tx.s.Share(asked.GetShareId())
	old, exists := tx.s.AccessRule(asked.GetId())
	if exists && !tx.isForeign(old.GetProjectId(), mine.GetProjectId()) {
		if !sameByVersion(tx.s, SameRule, sameRule6)(old, asked) {
			return nil, refuse(AlreadyExists, "id", "access rule %q exists with other content", asked.GetId())
		}
		return old, nil
	}
	s, ok := tx.s.Share(asked.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", asked.GetShareId())
	}
	if err := tx.checkRuleFits(s, asked); err != nil {
		return nil, err
	}
	if exists {
		return nil, refuseForeign()
	}
	rule := &tarnv1.AccessRule{
		Id: asked.GetId(), ShareId: s.GetId(), ProjectId: s.GetProjectId(), AccessType: asked.GetAccessType(),
		AccessTo: asked.GetAccessTo(), AccessLevel: asked.GetAccessLevel(), Metadata: asked.GetMetadata(),
		CreatedAt: tx.now, Revision: tx.s.index,
	}
	if tx.s.minVersion >= Version7 && asked.GetAccessToGiven() != rule.GetAccessTo() {
		rule.AccessToGiven = asked.GetAccessToGiven()
	}
	tx.putRule(rule)
	for _, lock := range c.GetLocks() {
		if _, err := tx.createLock(lock); err != nil {
			return nil, err
		}
	}
	tx.raiseAccess(s)
	return rule, nil
}

func checkRule(r *tarnv1.AccessRule) *Error {
	switch {
	case r.GetId() == "":
		return refuse(InvalidArgument, "id", "must be set")
	case r.GetAccessType() != "ip":
		return refuse(InvalidArgument, "access_type", "%q is not supported, only ip is", r.GetAccessType())
	case r.GetAccessTo() == "":
		return refuse(InvalidArgument, "access_to", "must be set")
	}
	if err := checkLevel(r.GetAccessLevel()); err != nil {
		return err
	}
	return checkMetadata(r.GetMetadata())
}

func checkLevel(l tarnv1.AccessLevel) *Error {
	if l != tarnv1.AccessLevel_ACCESS_LEVEL_RW && l != tarnv1.AccessLevel_ACCESS_LEVEL_RO {
		return refuse(InvalidArgument, "access_level", "must be rw or ro")
	}
	return nil
}

func (tx *txn) checkRuleFits(s *tarnv1.Share, asked *tarnv1.AccessRule) *Error {
	if err := checkNotDeleted("share_id", s); err != nil {
		return err
	}
	if owner, ok := tx.owner(s); ok && isLeaving(owner.GetStatus()) {
		return refuseFor(cause.Deleted, "share_id", "the share is %s", statusWord(owner.GetStatus()))
	}
	for r := range tx.s.replicasOf(s.GetId()) {
		if r.GetManualReset().GetStatus() == tarnv1.Status_STATUS_ERROR {
			return refuseFor(cause.Failed, "share_id", "replica %s was set to error; reset it to available first", r.GetId())
		}
	}
	rules, denied := 0, 0
	for r := range tx.s.AccessRulesOfShare(s.GetId()) {
		if rules++; r.GetDenied() {
			denied++
		}
		if !r.GetDenied() && r.GetAccessType() == asked.GetAccessType() && r.GetAccessTo() == asked.GetAccessTo() {
			return refuse(AlreadyExists, "access_to", "rule %s gives %s access already; update or deny that one", r.GetId(), r.GetAccessTo())
		}
	}
	if rules >= maxRules && tx.s.minVersion > baseVersion {
		return refuse(ResourceExhausted, "share_id", "the share has %d access rules, of which %d are being denied; give access to prefixes in place of addresses, or deny some", rules, denied)
	}
	return tx.checkRulesMetadata(s.GetId(), asked)
}

// raiseAccess makes every host of the share apply its rules again.
func (tx *txn) raiseAccess(s *tarnv1.Share) {
	next := changeShare(s)
	next.AccessRevision = tx.s.index
	tx.putShare(next)
}

func (tx *txn) updateAccess(c *raftv1.UpdateAccess) (*tarnv1.AccessRule, *Error) {
	old, ok := tx.s.AccessRule(c.GetId())
	if !ok {
		return nil, missing("id", "access rule", c.GetId())
	}
	next, err := tx.changedRule(old, c)
	if err != nil {
		return nil, err
	}
	if old.GetDenied() {
		return nil, refuseFor(cause.Deleted, "id", "the access rule is being denied; allow access anew instead")
	}
	if proto.Equal(old, next) {
		return old, nil
	}
	next.UpdatedAt = tx.now
	if old.GetAccessLevel() == next.GetAccessLevel() {
		tx.putRule(next) // hosts do not know metadata
		return next, nil
	}
	next.LevelChanged, next.Revision = true, tx.s.index
	tx.putRule(next)
	s, _ := tx.s.Share(old.GetShareId())
	tx.raiseAccess(s)
	return next, nil
}

func (tx *txn) changedRule(old *tarnv1.AccessRule, c *raftv1.UpdateAccess) (next *tarnv1.AccessRule, err *Error) {
	next = proto.CloneOf(old)
	if c.GetMetadata() == nil || c.GetAccessLevel() != tarnv1.AccessLevel_ACCESS_LEVEL_UNSPECIFIED {
		next.AccessLevel = c.GetAccessLevel()
	}
	if err = checkLevel(next.GetAccessLevel()); err != nil || c.GetMetadata() == nil {
		return next, err
	}
	if next.Metadata, err = changeMetadata(old.GetMetadata(), c.GetMetadata()); err != nil {
		return nil, err
	}
	return next, tx.checkRulesMetadata(old.GetShareId(), next)
}

func (tx *txn) denyAccess(c *raftv1.DenyAccess) (*tarnv1.AccessRule, *Error) {
	old, ok := tx.s.AccessRule(c.GetId())
	if !ok {
		return nil, missing("id", "access rule", c.GetId())
	}
	if old.GetDenied() {
		return old, nil
	}
	if err := checkUnlocked(tx.s.LocksOfRule(old)); err != nil {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.Denied, next.UpdatedAt, next.Revision = true, tx.now, tx.s.index
	tx.putRule(next)
	s, _ := tx.s.Share(old.GetShareId())
	tx.raiseAccess(s)
	tx.purgeRules(s)
	return next, nil
}

// purgeRules removes the denied rules whose denial every replica has applied.
func (tx *txn) purgeRules(s *tarnv1.Share) {
	replicas := tx.s.ReplicasOfShare(s.GetId())
	for _, rule := range slices.Collect(tx.s.AccessRulesOfShare(s.GetId())) {
		if rule.GetDenied() && tx.s.appliedEverywhere(s, rule, replicas) && !tx.s.membersAdmit(s, rule) {
			tx.dropRule(rule)
		}
	}
	if above := tx.s.Above(s); above != nil && IsMember(s) && tx.s.minVersion >= Version12 {
		tx.purgeRules(above)
	}
}

// membersAdmit reports whether a member below a share is still exported with a rule of that share.
func (s *state) membersAdmit(share *tarnv1.Share, rule *tarnv1.AccessRule) bool {
	passesOn := share.GetTree() != nil || IsMember(share) && s.minVersion >= Version15
	if s.minVersion < Version12 || !passesOn {
		return false
	}
	unserved := func(r *tarnv1.Replica) bool {
		return len(r.GetExportLocations()) == 0 || r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE
	}
	return slices.ContainsFunc(s.MembersBelow(share), func(m *tarnv1.Share) bool {
		return !s.appliedEverywhere(m, rule, slices.DeleteFunc(s.ReplicasOfShare(m.GetId()), unserved))
	})
}

func (s *state) appliedEverywhere(share *tarnv1.Share, rule *tarnv1.AccessRule, replicas []*tarnv1.Replica) bool {
	return !slices.ContainsFunc(replicas, func(r *tarnv1.Replica) bool {
		return s.ruleWaitsFor(share, rule, r) && r.GetAppliedAccessRevision() < rule.GetRevision()
	})
}

// takesPartInAccess reports whether a replica counts for the state of its share's access rules. One
// that is being created, adopted, deleted or unmanaged does not; its status shows that instead.
func takesPartInAccess(r *tarnv1.Replica) bool {
	switch r.GetStatus() {
	case tarnv1.Status_STATUS_CREATING, tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT:
		return false
	}
	return !isLeaving(r.GetStatus()) && !Managing(r.GetStatus()) && !MayBeAway(r)
}
