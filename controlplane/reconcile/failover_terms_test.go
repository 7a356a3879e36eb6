package reconcile

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const noChoice = `target "", reason ""`

func choiceOfFailover(sc *scene) string {
	choice := sc.chooseFailover(sc.s)
	return fmt.Sprintf("target %q, reason %q", choice.target.GetId(), choice.reason)
}

// usersWereTold puts a message about the share into the log.
func usersWereTold(key string) change {
	return func(sc *scene) {
		m := sc.message(sc.s, shareResource(sc.s), actionPromote, detailUnknown, "earlier", key)
		sc.commit(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Messages: []*tarnv1.UserMessage{m}}}})
	}
}

// ago returns the time that lies d before the round.
func (sc *scene) ago(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(sc.now.Add(-d)) }

func TestFailoverGivesItsReason(t *testing.T) {
	noCopies := func(sc *scene) { sc.said("b").HeadGuid, sc.said("c").HeadGuid = 0, 0 }
	playVariants(t, with(withFailover, ownerFallsSilent), choiceOfFailover, []variant{
		{"for its target", nil, `target "s-b", reason "automatic: up to`},
		{"against the copies, and not the owner", with(noCopies), "no other replica can take over; the copy in z-b"},
		{"but not to a share that has no failover", with(func(sc *scene) { delete(sc.s.ExtraSpecs, extraspec.AutoFailoverKey) }), noChoice},
	})
}

func TestFailoverThatLostItsTargetIsFollowedAtOnce(t *testing.T) {
	justCancelled := func(sc *scene) {
		sc.f.Automatic = true
		sc.f.Lineage = append(sc.f.Lineage, &tarnv1.LineageEntry{Epoch: 1, OwnerReplicaId: "s-a", At: sc.ago(0)})
	}
	lostTarget := func(sc *scene) { usersWereTold(lostTargetKey(sc.f))(sc) }
	playVariants(t, with(withFailover, ownerFallsSilent, justCancelled), choiceOfFailover, []variant{
		{"a person has cancelled it", nil, noChoice},
		{"its target was lost", with(lostTarget), `target "s-b"`},
	})
}

func TestMessageNamesWhatTheOwnerHasLost(t *testing.T) {
	playVariants(t, nil, func(sc *scene) string { return sc.lossOfOwner(sc.s) }, []variant{
		{"its host", with(ownerFallsSilent), "host is silent"},
		{"its pool", with(ownerLostPool), "pool is lost"},
	})
}

func TestMessageAboutAPromotionIsNotRepeated(t *testing.T) {
	playVariants(t, nil, proposalsOf(func(r *round, s *shareFacts) { r.say(s, shareResource(s), "key", "news") }), []variant{
		{"after another one", with(usersWereTold("other")), "news"},
		{"after the same", with(usersWereTold("key")), idle},
	})
}

func TestTermsOfAKnownLagAtTheLastContact(t *testing.T) {
	playVariants(t, nil, func(sc *scene) string {
		_, known := sc.behindAtContact(sc.s, sc.on("b"))
		return fmt.Sprint(known)
	}, []variant{
		{"as usual", nil, "true"},
		{"the copy has measured none", with(neverReported("b")), "false"},
		{"the owner is deleted", with(ownerIsDeleted), "false"},
	})
}

func TestLagOutlastsAnEpochOfTheSameOwner(t *testing.T) {
	firstOwner := func(id string) change {
		return func(sc *scene) {
			sc.f.Epoch = 2
			sc.f.Lineage = []*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: id}, {Epoch: 2, OwnerReplicaId: "s-a", At: sc.ago(time.Hour)}}
		}
	}
	playVariants(t, nil, func(sc *scene) string {
		lag, _ := sc.behindOwner(sc.s, "s-b")
		return fmt.Sprintf("<%s>", lag.Truncate(time.Minute))
	}, []variant{
		{"the same owner", with(firstOwner("s-a")), "<0s>"},
		{"another one", with(firstOwner("s-c")), "<1h0m0s>"},
	})
}
