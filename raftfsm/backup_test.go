package raftfsm

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestABackupOfAPoolNeverMoves(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version10})
	for i := 1; i <= 3; i++ { // h3 has an older agent
		h := host(i)
		h.Capabilities = map[string]string{InPlaceCapability: "true", extraspec.BackupKey: map[bool]string{true: "true"}[i < 3]}
		n.do(&raftv1.RegisterHost{Host: h})
	}
	kind := &raftv1.PutShareType{ShareType: &tarnv1.ShareType{Id: "t-b", Name: "b", ExtraSpecs: map[string]string{extraspec.ReplicationTypeKey: "dr", extraspec.BackupKey: "on"}}}
	n.do(kind)
	pool := func(kind string) *raftv1.CreateShare {
		c := managed("pool", kind, 1)
		c.Share.InPlace, c.Share.Tree, c.Replica.ManagedFrom = true, &tarnv1.Tree{}, "tank"
		return c
	}
	n.refused(FailedPrecondition, "share_type", newShare("empty", "b"))
	n.refused(InvalidArgument, "managed_from", pool("dr"))
	n.do(pool("b"))
	n.move(status("pool-r1", available, 1))
	copyOn := func(host string) *raftv1.CreateReplica {
		return &raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "copy", ShareId: "pool", HostId: host, Pool: "dozer"}}
	}
	n.refused(FailedPrecondition, "host_id", copyOn("h3"))
	if n.do(copyOn("h2")); n.replicaOf("copy").GetDataset() != "dozer/node1/tank" {
		t.Errorf("the copy is %v", n.replicaOf("copy"))
	}
	for next, verb := range map[string]any{
		"tarn recover pool --from node2`":     &raftv1.PromoteReplica{Id: "copy", OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, ExpectedEpoch: 1},
		"tarn recover pool --from node2 --at": &raftv1.RevertShare{Id: "pool", Guid: 1},
		"tarn share create NAME --from":       &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: "a", ShareId: "pool"}},
	} {
		if refusal := n.refused(FailedPrecondition, "id", verb); !strings.Contains(refusal.Message, next) {
			t.Errorf("the refusal lacks %q: %s", next, refusal.Message)
		}
	}
	inside := managed("home", "dr", 1)
	inside.Share.InPlace, inside.Share.Tree = true, &tarnv1.Tree{}
	n.do(inside)
	n.do(&raftv1.DeleteReplica{Id: "copy", Force: true})
	n.do(&raftv1.DeleteShare{Id: "pool", Force: true})
	if orders := slices.Collect(n.f.View().RemovalsOn("h1")); len(orders) != 1 || !orders[0].GetSource() {
		t.Errorf("the orders for the source are %v", orders)
	}
	checkInvariants(t, n.f.View())
}

func TestARecoveryPrefersACopyOnAnotherHost(t *testing.T) {
	now := timestamppb.Now()
	worstFirst := []*tarnv1.Replica{{}, {LaunchedAt: now, Offsite: &tarnv1.Offsite{Local: true}}, {LaunchedAt: now, Offsite: &tarnv1.Offsite{}}, {LaunchedAt: now}}
	for i, r := range worstFirst[1:] {
		if recoveryRank(r) <= recoveryRank(worstFirst[i]) {
			t.Errorf("%v is not preferred to %v", r, worstFirst[i])
		}
	}
}
