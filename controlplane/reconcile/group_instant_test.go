package reconcile

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/asof"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// instantWorld is a groupWorld with tarn:one_instant, whose copy stays at the round of its first members.
func instantWorld(t *testing.T, members ...string) *world {
	w := groupWorldWith(t, map[string]string{"tarn:one_instant": "true"}, members...)
	w.reportShapes(w.shape(), w.shape())
	return w
}

// shape returns the digest of the group's present members, except for one.
func (w *world) shape(without ...string) uint32 {
	shape := asof.Shape{"s": ""}
	for _, m := range w.fsm.View().MembersOf(w.group()) {
		if !slices.Contains(without, m.GetMemberName()) {
			shape[m.GetId()] = m.GetMemberName()
		}
	}
	return shape.Digest()
}

func (w *world) reportShapes(instant, newest uint32) {
	w.hosts["b"].adds = &tarnv1.ReplicaReport{AtInstant: true, InstantShape: instant, NewestShape: newest}
	w.run(10 * time.Second)
}

func (w *world) destroyMember(name string) {
	w.hosts["a"].missing = &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, Since: timestamppb.New(w.now), Retrying: true,
	}
	w.hosts["a"].destroy(simRoot + "/" + name)
}

func (w *world) wantMembers(want ...string) {
	w.t.Helper()
	var got []string
	for _, m := range w.fsm.View().MembersOf(w.group()) {
		got = append(got, m.GetMemberName())
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("the members are %v, want %v", got, want)
	}
}

func (w *world) forecastOfGroup() Forecast {
	return Foresee(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.replicaOn("s", "b"))
}

// loseOwner fails the group over to b, and returns the loss of the plan.
func (w *world) loseOwner() *tarnv1.LossReport {
	w.t.Helper()
	w.hosts["a"].cut = true
	w.run(20 * time.Second)
	planned := w.forecastOfGroup().Loss
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
	for end := w.now.Add(2 * time.Minute); w.ownerHost(w.group()) != "b"; w.run(tick) {
		if w.now.After(end) {
			w.t.Fatalf("the group has not moved: %v", w.group().GetFencing())
		}
	}
	return planned
}

func TestCopyFollowsARenameWhenItsInstantHasPassedIt(t *testing.T) {
	w := instantWorld(t, "x")
	w.hosts["a"].rename("p/t/x", "p/t/y")
	w.run(time.Minute)
	if got := w.hosts["b"].datasets(); !slices.Equal(got, []string{"p/t/x"}) {
		t.Errorf("a copy that is behind has %v", got)
	}
	w.reportShapes(w.shape(), w.shape())
	w.checkCopied()
}

func TestFailoverGivesTheNamesOfTheInstant(t *testing.T) {
	w := instantWorld(t, "x", "x/in")
	w.hosts["a"].rename("p/t/x/in", "p/t/out")
	w.run(20 * time.Second)
	w.wantMembers("out", "x")
	if planned := w.loseOwner(); !planned.GetOneInstant() {
		t.Errorf("the plan promises no instant: %v", planned)
	}
	w.wantMembers("x", "x/in")
}

func TestFailoverGivesThePathOfTheInstant(t *testing.T) {
	w := groupWorldWith(t, map[string]string{"tarn:one_instant": "true"})
	a := w.hosts["a"]
	a.fresh, a.hasPaths = []string{"p/t/x", "p/t/x/in"}, true
	w.run(20 * time.Second)
	w.reportShapes(w.shape(), w.shape())
	a.rename("p/t/x", "p/t/y")
	w.run(20 * time.Second)
	w.loseOwner()
	w.wantMembers("x", "x/in")
	for _, m := range w.fsm.View().MembersOf(w.group()) {
		if m.GetPath() != "/p/t/"+m.GetMemberName() {
			t.Errorf("%s is at %q", m.GetName(), m.GetPath())
		}
	}
}

func TestPromotionWithoutLossKeepsTheNewNames(t *testing.T) {
	w := instantWorld(t, "x")
	w.hosts["a"].rename("p/t/x", "p/t/y")
	w.run(20 * time.Second)
	w.must(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
		Id: w.replicaOn("s", "b").GetId(), OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, ExpectedEpoch: w.group().GetFencing().GetEpoch(),
	}}})
	w.run(time.Minute)
	w.wantMembers("y")
}

func TestDestroyedMemberStaysForTheInstantOfACopy(t *testing.T) {
	w := instantWorld(t, "new", "old")
	w.destroyMember("old")
	w.run(time.Minute)
	if planned := w.loseOwner(); !planned.GetOneInstant() {
		t.Errorf("the plan promises no instant: %v", planned)
	}
	w.wantMembers("new", "old")
}

func TestDestroyedMemberLeavesWhenACopyHasARoundWithoutIt(t *testing.T) {
	w := instantWorld(t, "new", "old")
	w.destroyMember("old")
	w.reportShapes(w.shape(), w.shape("old"))
	w.wantMembers("new")
}

func TestPlanAndResultNameAMemberThatTheInstantLacks(t *testing.T) {
	w := instantWorld(t, "new", "old")
	w.destroyMember("old")
	w.run(departurePatience + 20*time.Second)
	w.wantMembers("new")
	for _, loss := range []*tarnv1.LossReport{w.loseOwner(), w.group().GetFencing().GetLoss()} {
		if loss.GetOneInstant() || !slices.Equal(loss.GetMembersOffInstant(), []string{"s/old"}) {
			t.Errorf("the loss is %v", loss)
		}
	}
}

func TestForecastCountsTheRevertsOfEachLevel(t *testing.T) {
	takeover := func(w *world) time.Duration {
		w.hosts["a"].cut = true
		w.run(2 * time.Minute)
		return w.forecastOfGroup().TakeoverIn
	}
	if plain, instant := takeover(groupWorld(t, "x", "x/in")), takeover(instantWorld(t, "x", "x/in")); instant < plain+3*levelTime {
		t.Errorf("three levels take %s, and %s without reverts", instant, plain)
	}
}
