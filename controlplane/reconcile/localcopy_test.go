package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// localCopyWorld has the share "s" on host a, with a local copy on its second pool.
func localCopyWorld(t *testing.T) *world {
	w := newWorld(t)
	w.addHost("a", "za", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.addHost("b", "zb", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	stored, _ := w.fsm.View().Host("a")
	a, usb := proto.CloneOf(stored), proto.CloneOf(stored.GetPools()[0])
	usb.Name, a.Pools = "usb", append(a.Pools, usb)
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: a}}})
	w.addShare("s", "a", "dr", 10*time.Second)
	w.run(2 * time.Second)
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica: &tarnv1.Replica{Id: "usb", ShareId: "s", HostId: "a", Pool: "usb", Offsite: &tarnv1.Offsite{Local: true}},
	}}})
	w.run(10 * time.Second)
	return w
}

func TestADrainNamesTheLocalCopyThatStays(t *testing.T) {
	w := localCopyWorld(t)
	w.must(replacement("a", nil))
	w.run(5 * time.Minute)
	if got := fmt.Sprint(w.drainObstacles("a")); w.ownerHost(w.group()) != "b" || !strings.Contains(got, "tarn replica delete usb") {
		t.Errorf("the share is on %s, and the obstacles are %s", w.ownerHost(w.group()), got)
	}
}

func TestACancelledPromotionLeavesALocalCopyAsItWas(t *testing.T) {
	w := localCopyWorld(t)
	w.must(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
		Id: "usb", OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, ExpectedEpoch: 1, CatchUp: true,
	}}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_CancelPromotion{CancelPromotion: &raftv1.CancelPromotion{ShareId: "s", OpId: "op"}}})
	if r, _ := w.fsm.View().Replica("usb"); !raftfsm.IsLocalCopy(r) {
		t.Errorf("the replica is %v", r)
	}
}

func TestAShareGoesPastAnEpochThatOnlyALocalCopyHas(t *testing.T) {
	w := localCopyWorld(t)
	w.must(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{
		Shares: []*raftv1.ShareTransition{{Id: "s", Isolation: &raftv1.IsolationChange{To: servesIsolated, ExpectedEpoch: 1}}},
	}}})
	w.twoServers, w.restored = true, true // only then do its hosts refuse an earlier epoch
	w.hosts["a"].data["usb"].epoch = 3
	w.run(10 * time.Second)
	if f := w.group().GetFencing(); f.GetEpoch() != 4 || f.GetOwnerReplicaId() == "usb" {
		t.Errorf("the fencing is %v", f)
	}
}
