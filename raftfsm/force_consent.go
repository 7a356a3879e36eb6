package raftfsm

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A forced promotion begins as a planned one that carries a consent to data loss. If the owner can, it
// stops and sends its remaining data, and nothing is lost. Only when the leader sees that this cannot
// finish does it switch to forced mode (last_resort), under the same op_id. A consent thus applies
// only if the owner is gone; it never bypasses a working owner.

// agreement is the consent part of a promotion, common to Preparation and Fencing.
type agreement interface {
	GetConsent() *tarnv1.Consent
	GetAttestation() string
	GetSecond() *tarnv1.SecondConsent
}

// awaitsSecond reports that one person has agreed where two are needed.
func awaitsSecond(a agreement) bool { return a.GetSecond() != nil && a.GetSecond().GetGivenBy() == "" }

// mergeConsent returns consent, attestation and second consent after actor has requested c. If a
// second consent is pending and c asks for the same, another person completes it. Otherwise c starts a
// new agreement.
func (tx *txn) mergeConsent(had agreement, c *raftv1.PromoteReplica, actor string) (*tarnv1.Consent, string, *tarnv1.SecondConsent) {
	second := had.GetSecond()
	if second != nil && tx.sameConsent(had, c) {
		if tx.anotherPerson(second.GetAskedBy(), actor) && second.GetGivenBy() == "" {
			second = &tarnv1.SecondConsent{AskedBy: second.GetAskedBy(), GivenBy: actor, GivenAt: tx.now}
		}
		return had.GetConsent(), had.GetAttestation(), second
	}
	consent, attestation := c.GetConsent(), c.GetAttestation()
	if consent == nil {
		consent = &tarnv1.Consent{}
	}
	attestation = cmp.Or(attestation, had.GetAttestation())
	if second != nil || c.GetSecondRequired() {
		second = &tarnv1.SecondConsent{AskedBy: actor}
	}
	return consent, attestation, second
}

// consentToPrepared adds actor's consent to the promotion that is being prepared. It restarts the
// preparation's timer, unless a complete consent existed before and still does.
func (tx *txn) consentToPrepared(s *tarnv1.Share, c *raftv1.PromoteReplica, actor string) {
	next := changeShare(s)
	p := next.GetFencing().GetPreparing()
	waited := p.GetConsent() == nil || awaitsSecond(p)
	p.Consent, p.Attestation, p.Second = tx.mergeConsent(p, c, actor)
	if waited || awaitsSecond(p) {
		p.Since, p.Until = tx.now, tx.secondConsentDeadline(p)
	}
	tx.saveShare(s, next)
}

// secondConsentDeadline returns when a preparation that awaits a second person expires; nil if it
// awaits none.
func (tx *txn) secondConsentDeadline(p *tarnv1.Preparation) *timestamppb.Timestamp {
	if !awaitsSecond(p) {
		return nil
	}
	return timestamppb.New(tx.now.AsTime().Add(longestWait))
}

// consentToPlanned adds actor's consent to a planned promotion that has begun. The owner's demotion
// continues.
func (tx *txn) consentToPlanned(s *tarnv1.Share, c *raftv1.PromoteReplica, actor string) {
	next := changeShare(s)
	f := next.GetFencing()
	f.Consent, f.Attestation, f.Second = tx.mergeConsent(f, c, actor)
	tx.saveShare(s, next)
}

// carryConsent copies the consent of a preparation into the promotion with the same op_id.
func carryConsent(f *tarnv1.Fencing, p *tarnv1.Preparation) {
	if p.GetConsent() != nil && p.GetOpId() == f.GetOpId() {
		f.Consent, f.Attestation, f.Second = p.GetConsent(), p.GetAttestation(), p.GetSecond()
	}
}

// forceAsLastResort switches a planned promotion to forced mode. The promotion must carry a complete
// consent.
func (tx *txn) forceAsLastResort(s *tarnv1.Share) *Error {
	f := s.GetFencing()
	switch {
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED:
		return nil
	case f.GetConsent() == nil:
		return refuseFor(cause.NeedsConsent, "last_resort", "nobody has agreed to force promotion %s", f.GetOpId())
	case awaitsSecond(f):
		return refuseFor(cause.NeedsConsent, "last_resort", "a second person has to agree to force promotion %s", f.GetOpId())
	}
	next := changeShare(s)
	next.Fencing.Mode, next.Fencing.QuiesceUntil = tarnv1.PromotionMode_PROMOTION_MODE_FORCED, nil
	tx.saveShare(s, next)
	return nil
}

// checkUnforced refuses a cancellation with unless_forced if the promotion carries a consent. The
// leader may have planned the cancellation before that consent was given.
func (tx *txn) checkUnforced(c *raftv1.CancelPromotion, consent *tarnv1.Consent) *Error {
	if !c.GetUnlessForced() || consent == nil || tx.s.minVersion < Version7 {
		return nil
	}
	return refuseFor(cause.Conflict, "unless_forced", "somebody has agreed to force promotion %s", c.GetOpId())
}
