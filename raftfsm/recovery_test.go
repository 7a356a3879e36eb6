package raftfsm

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// worldWithBox has the share "s" on h1, and the off-site host h5, whose pools have GUIDs.
func worldWithBox(t *testing.T) *node {
	n, box := world(t), host(5)
	n.do(&raftv1.SetCommandVersion{Version: Version10})
	box.Offsite, box.Pools[0].Guid = true, "77"
	n.do(&raftv1.RegisterHost{Host: box})
	n.replicated("s", "dr")
	return n
}

// recoveryOf recovers a share on h3, from the copy "far" on h5, which the state may not know.
func recoveryOf(share *tarnv1.Share, epoch uint64) *raftv1.BeginRecovery {
	return &raftv1.BeginRecovery{
		FromReplicaId: "far", HostId: "h3", Pool: "dozer", WholeHistory: true, Epochs: map[string]uint64{share.GetId(): epoch},
		Found: []*raftv1.FoundCopy{{Share: share, Source: &tarnv1.Replica{Id: "far", HostId: "h5", Pool: "tank", Keep: "90d:1d"}, Keep: "2h:5m"}},
	}
}

func (n *node) endRecovery(share string) *tarnv1.Replica {
	n.do(&raftv1.EndRecovery{ShareId: share, Epoch: n.getShare(share).GetFencing().GetEpoch(), Heads: map[string]uint64{share: 9}})
	return n.getReplica(n.getShare(share).GetFencing().GetOwnerReplicaId())
}

func TestRecoveryFollowsTheCopy(t *testing.T) {
	for _, id := range []string{"s", "unknown"} {
		n := worldWithBox(t)
		n.do(&raftv1.PurgeUnknownReplica{Order: &tarnv1.PurgeOrder{HostId: "h5", Pool: "tank", ShareId: "other", ReplicaId: "purged"}})
		begin := recoveryOf(newShare(id, "dr").GetShare(), 7)
		if id == "s" {
			n.do(&raftv1.SoftDeleteShare{Id: id, Keep: durationpb.New(time.Hour)})
			begin.ExpectedEpoch = 1
		}
		n.do(begin)
		epoch := n.getShare(id).GetFencing().GetEpoch()
		begin.ExpectedEpoch = epoch
		if n.do(begin); epoch <= 7 || n.getShare(id).GetFencing().GetEpoch() != epoch {
			t.Errorf("%s: the epoch is %d, and %d after a repetition", id, epoch, n.getShare(id).GetFencing().GetEpoch())
		}
		if _, stands := n.f.View().Removal("purged"); stands {
			t.Errorf("%s: an order on the off-site host stands", id)
		}
		owner := n.endRecovery(id)
		if n.refused(Aborted, "expected_epoch", begin); n.getShare(id).GetIsSoftDeleted() {
			t.Errorf("%s stays softly deleted", id)
		}
		if owner.GetPool() != "dozer" || owner.GetKeep() != "2h:5m" || len(n.f.View().ReplicasOfShare(id)) != 2 || n.getReplica("far").GetOffsite().GetPoolGuid() != "77" {
			t.Errorf("%s has the replicas %v", id, n.f.View().ReplicasOfShare(id))
		}
		if n.do(&raftv1.SetReplicaKeep{Id: owner.GetId(), Keep: "none"}); !WasRecovered(n.getReplica(owner.GetId()), n.at) {
			t.Errorf("%s: a shorter policy ends the protection of the recovered states", id)
		}
		if n.do(&raftv1.SetReplicaKeep{Id: owner.GetId(), Keep: "none", Now: true}); WasRecovered(n.getReplica(owner.GetId()), n.at) {
			t.Errorf("%s: the protection cannot be ended", id)
		}
	}
}

func TestRecoveryRepeatsTheDenialsThatAnOffsiteCopyKnows(t *testing.T) {
	n := worldWithBox(t)
	n.do(&raftv1.SetCommandVersion{Version: Version15})
	for id, client := range map[string]string{"stays": "10.0.0.1", "ended": "10.0.0.2"} {
		rule := &tarnv1.AccessRule{Id: id, ShareId: "s", AccessType: "ip", AccessTo: client, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}
		n.do(&raftv1.AllowAccess{AccessRule: rule})
	}
	recorded := n.f.View().OffsiteSettings(n.getShare("s"))
	if len(recorded.GetWriters()) > 0 || len(recorded.GetRuleIds().GetWriting()) != 2 {
		t.Fatalf("the off-site host is told %v", recorded)
	}
	recorded.Revision, recorded.RuleIds.Writing = recorded.GetRevision()+1, []string{"stays"}
	n.fromBackup()
	begin := recoveryOf(newShare("s", "dr").GetShare(), 1)
	begin.ExpectedEpoch, begin.Found[0].Settings = 1, recorded
	n.do(begin)
	if got := n.f.View().OwnSettings(n.getShare("s")).GetWriters(); !slices.Equal(got, []string{"10.0.0.1"}) {
		t.Errorf("these may write: %v", got)
	}
}

func TestRecoveredMemberHasItsOwnPolicy(t *testing.T) {
	n, group := worldWithBox(t), newShare("group", "dr").GetShare()
	n.do(&raftv1.SetCommandVersion{Version: Version14})
	group.Tree, group.InPlace = &tarnv1.Tree{}, true
	begin := recoveryOf(group, 7)
	begin.Found = append(begin.Found, &raftv1.FoundCopy{
		Share:  &tarnv1.Share{Id: "member", MemberName: "m", SizeGib: 1, ExtraSpecs: map[string]string{"tarn:keep": "10y:1mo"}},
		Source: &tarnv1.Replica{Id: "far-m", HostId: "h5", Pool: "tank"},
	})
	if n.do(begin); !HasOwnPolicy(n.getShare("member")) || n.getShare("member").GetExtraSpecs()["tarn:keep"] != "10y:1mo" {
		t.Error(n.getShare("member"))
	}
}

func TestRecoveryTakesNoReplicaOfAnotherShare(t *testing.T) {
	n, begin := worldWithBox(t), recoveryOf(newShare("unknown", "dr").GetShare(), 1)
	begin.FromReplicaId, begin.Found[0].Source.Id = "s-r1", "s-r1"
	n.refused(FailedPrecondition, "found", begin)
	if _, made := n.f.View().Share("unknown"); made {
		t.Error("a refused recovery has left a share")
	}
}

func TestLenderLeavesWithTheEndOfItsRecovery(t *testing.T) {
	n, begin := worldWithBox(t), recoveryOf(newShare("new", "dr").GetShare(), 1)
	begin.Found[0].Source.HostId, begin.Found[0].Source.Offsite = "h1", &tarnv1.Offsite{LentGuid: 5}
	n.do(begin)
	n.endRecovery("new")
	if v := n.f.View(); len(v.ReplicasOfShare("new")) != 1 || len(v.ReplicasOfShare("s")) != 2 || len(slices.Collect(v.Removals())) > 0 {
		t.Errorf("the new share has %v, the former one %v, and the orders are %v", v.ReplicasOfShare("new"), v.ReplicasOfShare("s"), slices.Collect(v.Removals()))
	}
}

func TestOnlyALentSourceOfARecoveryIsDeletedWithoutForce(t *testing.T) {
	n, begin := worldWithBox(t), recoveryOf(newShare("new", "dr").GetShare(), 1)
	n.do(&raftv1.SetCommandVersion{Version: Version13})
	n.do(begin)
	n.refused(FailedPrecondition, "id", &raftv1.DeleteReplica{Id: begin.GetFromReplicaId()})

	n, begin = worldWithBox(t), recoveryOf(newShare("new", "dr").GetShare(), 1)
	begin.Found[0].Source.HostId, begin.Found[0].Source.Offsite = "h1", &tarnv1.Offsite{LentGuid: 5}
	n.do(&raftv1.SetCommandVersion{Version: Version13})
	n.do(begin)
	n.do(&raftv1.DeleteReplica{Id: begin.GetFromReplicaId()})
}

func TestLocalCopyIsToldOfADeletedSnapshot(t *testing.T) {
	n := worldWithBox(t)
	n.snapshot("s", "once")
	n.do(&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "usb", ShareId: "s", HostId: "h1", Pool: "dozer", Offsite: &tarnv1.Offsite{Local: true}}})
	n.do(&raftv1.DeleteSnapshot{Id: "once", Force: true})
	if told := n.getReplica("usb").GetOffsite().GetDeletedSnapshots(); len(told) != 1 || told[0].GetId() != "once" {
		t.Errorf("the copy is to remove %v", told)
	}
}
