package raftfsm

import (
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// promised is the command that gives a share these extra specs.
func (n *node) promised(id string, specs map[string]string, own ...string) *raftv1.SetShareSpecs {
	n.t.Helper()
	return &raftv1.SetShareSpecs{Id: id, ExpectedRevision: n.getShare(id).GetRevision(), Promise: &tarnv1.Share{
		ExtraSpecs: specs, OwnSpecKeys: own, Rpo: durationpb.New(time.Duration(len(specs)) * time.Second), SnapshotSupport: true,
	}}
}

func replication(kind string) map[string]string {
	return map[string]string{extraspec.ReplicationTypeKey: kind}
}

func TestReplicationOnAndOff(t *testing.T) {
	n := world(t)
	n.share("s", "")
	n.snapshot("s", "early")
	n.arrives("early", "s-r1", 0xe1)
	n.refused(FailedPrecondition, "share_id", &raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "s-r2", ShareId: "s", HostId: "h2", Pool: "tank"}})
	n.do(n.promised("s", replication("readable"), extraspec.ReplicationTypeKey))
	n.wantStates(map[string]tarnv1.ReplicaState{"s-r1": active})
	n.do(&raftv1.CreateReplica{
		Replica: &tarnv1.Replica{Id: "s-r2", ShareId: "s", HostId: "h2", Pool: "tank"}, SnapshotInstanceIds: n.instanceIDs("s", "s-r2"),
	})
	n.available("s-r2")
	n.arrives("early", "s-r2", 0xe1)
	n.setState("s-r2", inSync)
	if !n.getReplica("s-r2").GetCastRulesToReadonly() {
		t.Error("the readable secondary takes rules as they are")
	}
	before := n.getShare("s").GetAccessRevision()
	n.do(n.promised("s", replication("dr"), extraspec.ReplicationTypeKey))
	if n.getReplica("s-r2").GetCastRulesToReadonly() || n.getShare("s").GetAccessRevision() <= before {
		t.Errorf("after dr: %v", n.getReplica("s-r2"))
	}
	n.promotePlanned("s", "s-r2", "op", 1, 0xf1)
	n.refused(FailedPrecondition, "extra_specs.replication_type", n.promised("s", nil))
	n.refused(FailedPrecondition, "extra_specs.replication_type", n.promised("s", replication("writable")))
	n.do(&raftv1.DeleteReplica{Id: "s-r1", Force: true})
	n.do(n.promised("s", nil))
	n.wantStates(map[string]tarnv1.ReplicaState{"s-r2": 0})
	n.wantStatus("s", available)
	if got := n.snapshotStatus("early"); got != available {
		t.Errorf("the snapshot is %v", got)
	}
	checkInvariants(t, n.f.View())
}

func TestPromisesWaitForTheRightShare(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	old := n.promised("s", replication("dr"))
	n.do(&raftv1.UpdateShare{Id: "s", SetMetadata: map[string]string{"a": "b"}})
	n.refused(Aborted, "expected_revision", old)
	n.refused(InvalidArgument, "extra_specs.replication_type", n.promised("s", replication("dear")))
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: planned, ExpectedEpoch: 1})
	n.refused(FailedPrecondition, "extra_specs.replication_type", n.promised("s", replication("dr")))
	n.do(n.promised("s", map[string]string{extraspec.ReplicationTypeKey: "readable", "tarn:rpo": "2s"}))
	if got := n.getShare("s").GetRpo().AsDuration(); got != 2*time.Second {
		t.Errorf("the RPO is %v", got)
	}
}

func TestReplicationHasAQuota(t *testing.T) {
	n := world(t)
	n.share("s", "")
	n.do(&raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{ProjectId: "p1", Limits: map[string]int64{"share_replicas": 0}}})
	n.refused(ResourceExhausted, "share_replicas", n.promised("s", replication("dr")))
}

func TestOwnSpecsOfANewShare(t *testing.T) {
	n := world(t)
	c := newShare("s", "readable")
	c.Share.ExtraSpecs = map[string]string{extraspec.ReplicationTypeKey: "readable", extraspec.SquashKey: "all"}
	n.refused(Aborted, "share_type_id", c)
	c.Share.OwnSpecKeys = []string{extraspec.SquashKey}
	n.refused(Aborted, "share_type_id", c) // as older nodes would
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.do(c)
	if got := n.getShare("s"); got.GetExtraSpecs()[extraspec.SquashKey] != "all" || len(got.GetOwnSpecKeys()) != 1 {
		t.Errorf("got %v", got)
	}
}

// TestChangedIsAsCreated: a share that was changed to some specs is as one that was created
// with them.
func TestChangedIsAsCreated(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(label string) map[string]string {
			specs := map[string]string{"tarn:rpo": rapid.SampledFrom([]string{"1s", "2s"}).Draw(t, label+" rpo")}
			if kind := rapid.SampledFrom([]string{"", "readable", "dr"}).Draw(t, label+" type"); kind != "" {
				specs[extraspec.ReplicationTypeKey] = kind
			}
			return specs
		}
		from, to := draw("from"), draw("to")
		n := world(t)
		for id, specs := range map[string]map[string]string{"from": from, "to": to} {
			n.do(&raftv1.PutShareType{ShareType: &tarnv1.ShareType{Id: "t-" + id, Name: id, ExtraSpecs: specs}})
		}
		made := func(id, kind string) *raftv1.CreateShare {
			c := newShare(id, kind)
			c.Share.Rpo = durationpb.New(time.Duration(len(id)) * time.Second)
			return c
		}
		n.do(made("changed", "from"))
		n.available("changed-r1")
		n.do(made("created", "to"))
		n.available("created-r1")
		created := n.getShare("created")
		n.do(&raftv1.SetShareSpecs{Id: "changed", ExpectedRevision: n.getShare("changed").GetRevision(), Promise: created})
		ignored := protocmp.IgnoreFields(&tarnv1.Share{}, "id", "name", "share_type_id", "share_type_name", "revision", "created_at", "updated_at", "access_revision",
			"access_rules_status", "fencing", "export_locations")
		if diff := cmp.Diff(created, n.getShare("changed"), protocmp.Transform(), ignored); diff != "" {
			t.Errorf("created (-) and changed (+) differ:\n%s", diff)
		}
		ignored = protocmp.IgnoreFields(&tarnv1.Replica{}, "id", "share_id", "revision", "created_at", "updated_at", "launched_at", "export_locations")
		if diff := cmp.Diff(n.getReplica("created-r1"), n.getReplica("changed-r1"), protocmp.Transform(), ignored); diff != "" {
			t.Errorf("replicas of created (-) and changed (+) differ:\n%s", diff)
		}
		if !maps.Equal(created.GetExtraSpecs(), to) {
			t.Errorf("it has %v", created.GetExtraSpecs())
		}
		checkInvariants(t, n.f.View())
	})
}
