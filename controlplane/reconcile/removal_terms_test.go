package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	"tarn/internal/release"
	tarnv1 "tarn/proto/tarn/v1"
)

const goesOn = "it goes on"

// waitOf describes a step of the removal of the copy on c.
func waitOf(decide func(l *layout, sc *scene) step) func(*scene) string {
	return func(sc *scene) string {
		s := decide(sc.layoutOf(sc.s), sc)
		if s.why == nil {
			return goesOn
		}
		return fmt.Sprintf("stuck: %t, orders: %t: %v", s.stuck, s.unverified != nil, s.why)
	}
}

func lacksKey(host string) change {
	return func(sc *scene) { sc.said(host).KeyState = tarnv1.KeyState_KEY_STATE_MISSING }
}

func isBehind(host string) change {
	return func(sc *scene) { sc.on(host).ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC }
}

func hasNoPool(host string) change { return func(sc *scene) { sc.losePool(host, time.Hour) } }

func wantsReplicas(n string) change {
	return func(sc *scene) { sc.s.ExtraSpecs[extraspec.ReplicasKey] = n }
}

func isGivenUp(host string) change {
	return func(sc *scene) {
		sc.host(host).DrainTarget = &tarnv1.DrainTarget{Force: true}
		sc.miss(host)
	}
}

func TestTermsOfARemovalBesideTheOwner(t *testing.T) {
	playVariants(t, nil, waitOf(func(l *layout, _ *scene) step { return l.awaitOwner() }), []variant{
		{"it is well", nil, goesOn},
		{"it has not reported", with(unreported("a")), "stuck: false"},
		{"its pool is lost", with(ownerLostPool), "stuck: true"},
		{"a writable share has others", with(ownerLostPool, asWritable), goesOn},
	})
}

func TestTermsOfARemovalBesideAWeakCopy(t *testing.T) {
	failed := func(sc *scene) { sc.on("b").Status = tarnv1.Status_STATUS_ERROR }
	playVariants(t, with(wantsReplicas("2")), waitOf(func(l *layout, sc *scene) step { return l.awaitCopies(sc.on("c")) }), []variant{
		{"enough remain", nil, goesOn},
		{"none is weak", with(wantsReplicas("3")), goesOn},
		{"one is behind", with(isBehind("b")), "there would be too few copies"},
		{"it is not needed", with(isBehind("b"), wantsReplicas("1")), goesOn},
		{"the leaving one is empty", with(isBehind("b"), func(sc *scene) { sc.said("c").HeadGuid = 0 }), goesOn},
		{"it has failed", with(failed), "stuck: true"},
		{"its pool has just gone", with(func(sc *scene) { sc.losePool("b", 0) }), "stuck: true"},
		{"it has an error", with(isBehind("b"), func(sc *scene) { sc.on("b").Error = &tarnv1.ReplicaError{} }), "gives it up"},
	})
}

func TestTermsOfTheRemovalOfAStandby(t *testing.T) {
	const stays = "could not take over"
	beside := func(heir string) func(*scene) string {
		return waitOf(func(l *layout, sc *scene) step { return l.awaitStandby(sc.on("c"), sc.on(heir)) })
	}
	playVariants(t, with(lacksKey("b")), beside("b"), []variant{
		{"its heir lacks the key", nil, stays},
		{"a backup is never served", with(asBackup), goesOn},
		{"it lacks the key, too", with(lacksKey("c")), goesOn},
		{"it is lost", with(hasNoPool("c")), goesOn},
		{"its heir is not in sync", with(isBehind("b")), goesOn},
	})
	playVariants(t, nil, beside("none"), []variant{{"another copy can serve", nil, goesOn}, {"it cannot", with(lacksKey("b")), stays}})
	playVariants(t, with(lacksKey("b")), beside("a"), []variant{
		{"the owner is its heir", nil, goesOn},
		{"it is a spare", with(func(sc *scene) { sc.on("c").SpareFor = "gone" }), stays},
	})
}

func TestTermsOfTheComparisonOfAnHeir(t *testing.T) {
	runs := func(r release.Number, hosts ...string) change {
		return func(sc *scene) {
			for _, name := range hosts {
				sc.host(name).Release = uint32(r)
			}
		}
	}
	compared := func(c *tarnv1.Comparison) change { return func(sc *scene) { sc.on("b").Comparison = c } }
	playVariants(t, with(runs(release.Current, "a", "b")), waitOf(func(l *layout, sc *scene) step { return l.awaitVerified(sc.on("c"), sc.on("b")) }), []variant{
		{"it has had none", nil, "orders: true"},
		{"one is ordered", with(func(sc *scene) { sc.on("b").VerifyOrderedAt = timestamppb.Now() }), "orders: false"},
		{"it has had one", with(compared(&tarnv1.Comparison{At: timestamppb.Now()})), goesOn},
		{"it can have none", with(compared(&tarnv1.Comparison{Obstacle: &tarnv1.ComparisonObstacle{}})), goesOn},
		{"its host cannot compare", with(runs(release.Comparing-1, "b")), goesOn},
		{"nor can the owner's", with(runs(release.Comparing-1, "a")), goesOn},
		{"the leaving copy is lost", with(hasNoPool("c")), goesOn},
		{"the owner is", with(ownerLostPool), goesOn},
		{"the heir is the owner", with(func(sc *scene) { sc.f.OwnerReplicaId = "s-b" }), goesOn},
	})
}

func TestRemovalDoesNotWaitForTheLeavingCopy(t *testing.T) {
	playVariants(t, nil, waitOf(func(l *layout, sc *scene) step { return l.awaitCopies(sc.on("c")) }), []variant{
		{"it is the only weak one", with(isBehind("c")), goesOn},
		{"its host is given up", with(isBehind("b"), isGivenUp("c")), goesOn},
	})
}

func TestOnlyAWeakCopyThatStaysSoCallsForAnOperator(t *testing.T) {
	poolGoes := func(sc *scene) { sc.losePool("b", 0) }
	playVariants(t, with(wantsReplicas("2"), isBehind("b")), func(sc *scene) string {
		s := sc.layoutOf(sc.s).awaitCopies(sc.on("c"))
		return fmt.Sprintf("advice: %t, stuck: %t", strings.Contains(fmt.Sprint(s.why), "gives it up"), s.stuck)
	}, []variant{
		{"it catches up", nil, "advice: false, stuck: false"},
		{"it has an error", with(func(sc *scene) { sc.on("b").Error = &tarnv1.ReplicaError{} }), "advice: true, stuck: false"},
		{"its pool has just gone", with(poolGoes), "advice: true, stuck: true"},
		{"and it has a spare", with(poolGoes, func(sc *scene) { sc.on("c").SpareFor = "s-b" }), "advice: true, stuck: false"},
	})
}

func TestOnlyItsHeirStandsInForAStandby(t *testing.T) {
	beside := func(heir string) func(*scene) string {
		return waitOf(func(l *layout, sc *scene) step { return l.awaitStandby(sc.on("c"), sc.on(heir)) })
	}
	playVariants(t, with(lacksDeadman("a")), beside("a"), []variant{
		{"another copy could serve", nil, "could not take over"},
		{"a backup needs no standby", with(asBackup), goesOn},
	})
}

func TestHeirIsNotComparedWhereComparisonsAreOff(t *testing.T) {
	current := with(func(sc *scene) {
		sc.host("a").Release, sc.host("b").Release = uint32(release.Current), uint32(release.Current)
	})
	decide := waitOf(func(l *layout, sc *scene) step { return l.awaitVerified(sc.on("c"), sc.on("b")) })
	playVariants(t, current, decide, []variant{
		{"they are on", nil, "orders: true"},
		{"the share wants none", with(func(sc *scene) { sc.s.ExtraSpecs[extraspec.VerifyKey] = "off" }), goesOn},
	})
	playScenes(t, newOldScene, current, decide, []variant{{"the log cannot order one yet", nil, goesOn}})
}

func TestTermsOfAnObstacleToARemoval(t *testing.T) {
	differs := func(sc *scene) {
		c := &tarnv1.Comparison{Result: tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT}
		sc.on("c").Comparison, sc.said("c").Comparison = c, c
	}
	playVariants(t, nil, waitOf(func(l *layout, sc *scene) step { return l.awaitObstacles(sc.on("c")) }), []variant{
		{"there is none", nil, goesOn},
		{"it has other files", with(differs), "differs from the active replica"},
		{"a snapshot is held", with(func(sc *scene) { sc.said("c").SnapshotList = &tarnv1.SnapshotList{HeldSnapshot: "x"} }), "x is held"},
	})
}
