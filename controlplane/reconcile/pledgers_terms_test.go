package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const listsAll, listsAAndB, listsNone = "list [s-a s-b s-c]", "list [s-a s-b]", "list []"

func allAreListed(sc *scene) {
	sc.bind("a", "b", "c")
	sc.f.Pledging.Wait = durationpb.New(time.Hour)
}

func isAway(host string, local bool) change {
	return func(sc *scene) { sc.on(host).Offsite = &tarnv1.Offsite{Local: local} }
}

func hasNoDataYet(host string) change { return func(sc *scene) { sc.on(host).LaunchedAt = nil } }

func ownerUses(versions ...string) change {
	return func(sc *scene) { sc.said("a").Pledge = &tarnv1.PledgeReport{Versions: versions} }
}

func playPledgers(t *testing.T, all []variant) {
	t.Helper()
	playVariants(t, with(ownerUses()), proposalsOf((*round).updatePledging), all)
}

func TestTermsOfTheFirstListOfPledgers(t *testing.T) {
	playPledgers(t, []variant{
		{"the first", nil, listsAll},
		{"a backup", with(asBackup), idle},
		{"without a report", with(unreported("a")), idle},
		{"a silent owner", with(ownerIsLate), idle},
		{"during a promotion", with(plannedPromotion), idle},
	})
}

func TestTermsOfANewListOfPledgers(t *testing.T) {
	playPledgers(t, []variant{
		{"unchanged", with(allAreListed, ownerUses("v")), idle},
		{"a longer wait", with(allAreListed, func(sc *scene) { sc.f.Pledging.Wait = nil }), listsAll},
		{"which a share without copies needs not", with(allAreListed, hasNoDataYet("b"), hasNoDataYet("c"), func(sc *scene) {
			sc.f.Pledging = &tarnv1.Pledging{Version: "v", ReplicaIds: []string{"s-a"}, BoundIds: []string{"s-a"}}
		}), idle},
		{"a rule of its own", with(allAreListed, func(sc *scene) { sc.s.ExtraSpecs[extraspec.OnIsolationKey] = "stop" }), listsNone},
		{"an empty owner", with(allAreListed, hasNoDataYet("a")), listsNone},
		{"a share that is being deleted", with(allAreListed, hasStatus("a", tarnv1.Status_STATUS_DELETING)), idle},
	})
}

func TestTermsOfACopyThatPledges(t *testing.T) {
	playPledgers(t, []variant{
		{"an empty copy", with(hasNoDataYet("c")), listsAAndB},
		{"an off-site copy", with(isAway("c", false)), listsAAndB},
		{"a local one", with(isAway("c", true)), listsAAndB},
		{"no third vote", with(allAreListed, twoServers), listsNone},
		{"the same without copies", with(twoServers, hasNoDataYet("b"), hasNoDataYet("c")), "list [s-a]"},
	})
}

func TestTermsOfPledgesBesideALocalCopy(t *testing.T) {
	going := hasStatus("c", tarnv1.Status_STATUS_DELETING)
	playPledgers(t, []variant{
		{"a lost pool", with(ownerLostPool), listsAll},
		{"the same with a local copy", with(allAreListed, isAway("c", true), ownerLostPool), listsNone},
		{"which is being deleted", with(isAway("c", true), going, ownerLostPool), listsAAndB},
		{"only a local copy elsewhere", with(allAreListed, hasNoDataYet("b"), isAway("c", true)), listsNone},
		{"and a later one beside the owner", with(allAreListed, isAway("b", true), isAway("c", true), func(sc *scene) { sc.on("c").HostId = "a" }), listsNone},
		{"only that one", with(hasNoDataYet("b"), isAway("c", true), func(sc *scene) { sc.on("c").HostId = "a" }), "list [s-a]"},
	})
}

func TestTermsOfAConfirmedListOfPledgers(t *testing.T) {
	unbound := func(sc *scene) { sc.f.Pledging.BoundIds = nil }
	restored := func(sc *scene) { sc.f.Pledging = &tarnv1.Pledging{} }
	playPledgers(t, []variant{
		{"the owner confirms", with(allAreListed, unbound, ownerUses("v")), "bind"},
		{"it still has an earlier list", with(allAreListed, unbound, ownerUses("u", "v")), idle},
		{"after a restore it has none", with(restored), "bind"},
		{"it has one", with(restored, ownerUses("u")), listsAll},
		{"it does not say", with(restored, func(sc *scene) { sc.said("a").Pledge = nil }), listsAll},
	})
}

func TestPledgesOfADeletedTargetAreNotKnownToHaveEnded(t *testing.T) {
	ended := func(sc *scene) { sc.said("b").Pledge = &tarnv1.PledgeReport{Ended: true} }
	playVariants(t, with(forcedPromotion, targetIsSealed, allAreListed, ended), answerOf((*round).pledgesEnded), []variant{
		{"the target says so", nil, "true"},
		{"it is deleted", with(targetIsDeleted), "false"},
	})
}
