package raftfsm

import (
	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Where the policy requires two people, a promotion may lose data only after a second person has
// requested it with the identical consent. Changing the consent restarts the procedure, so that each
// person agrees only to terms that they have seen.

// askSecond records that a forced promotion needs the consent of a person other than actor, if the
// policy requires one.
func (tx *txn) askSecond(f *tarnv1.Fencing, c *raftv1.PromoteReplica, actor string) {
	if f.GetSecond() == nil && !c.GetSecondRequired() || tx.s.minVersion == baseVersion || c.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
		return
	}
	f.Second = &tarnv1.SecondConsent{AskedBy: actor}
}

// sameConsent reports whether c requests the same consent as the existing one, ignoring the reason.
func (tx *txn) sameConsent(had agreement, c *raftv1.PromoteReplica) bool {
	vouched := tx.s.minVersion >= Version7 && had.GetAttestation() != ""
	return (vouched || c.GetAttestation() == "") && proto.Equal(withoutReason(had.GetConsent()), withoutReason(c.GetConsent()))
}

func withoutReason(c *tarnv1.Consent) *tarnv1.Consent {
	if c == nil {
		return &tarnv1.Consent{}
	}
	plain := proto.CloneOf(c)
	plain.Reason = ""
	return plain
}

// recordSecondConsent stores actor's consent as the second one. It does nothing if actor gave the
// first, or the second exists already.
func (tx *txn) recordSecondConsent(s *tarnv1.Share, actor string) {
	second := s.GetFencing().GetSecond()
	if !tx.anotherPerson(second.GetAskedBy(), actor) || second.GetGivenBy() != "" {
		return
	}
	next := changeShare(s)
	next.Fencing.Second.GivenBy, next.Fencing.Second.GivenAt = actor, tx.now
	tx.saveShare(s, next)
}

// checkSecond refuses any data loss while a required second consent is missing.
func checkSecond(f *tarnv1.Fencing, loss *tarnv1.LossReport) *Error {
	if second := f.GetSecond(); second == nil || second.GetGivenBy() != "" || NothingLost(loss) {
		return nil
	}
	return refuseFor(cause.NeedsConsent, "consent", "two people have to agree to a loss; another one has to promote with the same op_id and consent, or cancel")
}
