package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func currentWorld(t *testing.T, kind string) *node {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: CommandVersion})
	n.replicated("s", kind)
	return n
}

func (n *node) loseHost(id string) {
	n.move(&raftv1.Transitions{Hosts: []*raftv1.HostTransition{{Id: id, State: tarnv1.HostState_HOST_STATE_DOWN}}})
}

func TestRulesBesideALostCopy(t *testing.T) {
	const done, syncing = tarnv1.AccessRulesStatus_ACCESS_RULES_STATUS_ACTIVE, tarnv1.AccessRulesStatus_ACCESS_RULES_STATUS_SYNCING
	for _, c := range []struct {
		kind, later string
		mayServe    bool
	}{{"dr", "dr", false}, {"readable", "readable", true}, {"readable", "dr", true}} {
		n := currentWorld(t, c.kind)
		n.do(&raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: "a", ShareId: "s", AccessType: "ip", AccessTo: "10.0.0.1", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}})
		n.loseHost("h2")
		n.wantAccess(tarnv1.AccessRuleState_ACCESS_RULE_STATE_QUEUED_TO_APPLY, syncing)
		n.applied("s-r1")
		n.wantAccess(tarnv1.AccessRuleState_ACCESS_RULE_STATE_ACTIVE, done)
		n.do(n.promised("s", map[string]string{"replication_type": c.later}, "replication_type"))
		n.do(&raftv1.DenyAccess{Id: "a"})
		if n.applied("s-r1"); c.mayServe {
			n.wantAccess(tarnv1.AccessRuleState_ACCESS_RULE_STATE_DENYING, syncing)
			n.applied("s-r2")
		}
		n.wantAccess(0, done)
	}
}

func TestDenialWaitsForAnOwnerThatIsNotAvailable(t *testing.T) {
	for name, command := range map[string]any{"created": nil, "deleted": &raftv1.DeleteShare{Id: "s"}, "unmanaged": &raftv1.UnmanageShare{Id: "s"}} {
		for _, version := range []uint32{Version13, Version14} {
			n := world(t)
			n.do(&raftv1.SetCommandVersion{Version: version})
			n.do(newShare("s", "dr"))
			n.do(&raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: "a", ShareId: "s", AccessType: "ip", AccessTo: "10.0.0.1", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}})
			if command != nil {
				n.available("s-r1")
				n.do(command)
			}
			n.do(&raftv1.DenyAccess{Id: "a"})
			if _, waits := n.f.View().AccessRule("a"); waits != (version == Version14) {
				t.Errorf("version %d, being %s: the denial waits: %t", version, name, waits)
			}
			n.applied("s-r1")
			if _, waits := n.f.View().AccessRule("a"); waits {
				t.Errorf("version %d, being %s: the denial waits after the host has applied it", version, name)
			}
		}
	}
}

func TestLostCopyDeletesItsSnapshotLater(t *testing.T) {
	n := currentWorld(t, "dr")
	n.snapshot("s", "x")
	n.arrives("x", "s-r1", 7)
	n.arrives("x", "s-r2", 7)
	n.do(&raftv1.DeleteSnapshot{Id: "x"})
	n.move(&raftv1.Transitions{Snapshots: []*raftv1.SnapshotTransition{{SnapshotId: "x", ReplicaId: "s-r1", Removed: true}}})
	n.loseHost("h2")
	if _, stays := n.f.View().Snapshot("x"); stays || len(DeletionsToCatchUp(n.getReplica("s-r2"))) != 1 {
		t.Fatalf("the snapshot stays: %t; the copy: %v", stays, n.getReplica("s-r2"))
	}
	n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: "s-r2", RemovedSnapshotIds: []string{"x"}}}})
	if left := DeletionsToCatchUp(n.getReplica("s-r2")); len(left) > 0 {
		t.Errorf("it still has to delete %v", left)
	}
}

func TestFieldsThatTerraformCompares(t *testing.T) {
	n := currentWorld(t, "dr")
	made := n.getShare("s").GetAvailabilityZone()
	n.promotePlanned("s", "s-r2", "op", 1, 0xf1)
	n.do(n.promised("s", map[string]string{"replication_type": "dr", "tarn:replicas": "2"}, "tarn:replicas"))
	n.do(n.promised("s", map[string]string{"replication_type": "dr"}))
	kind, _ := n.f.View().ShareType("t-dr")
	n.do(&raftv1.PutShareType{ExpectedRevision: kind.GetRevision(), ShareType: &tarnv1.ShareType{Id: "t-dr", Name: "gold", ExtraSpecs: kind.GetExtraSpecs()}})
	if s := n.getShare("s"); s.GetHomeZone() != made || s.GetAvailabilityZone() == made || s.GetShareTypeName() != "gold" {
		t.Errorf("made in %s: %v", made, s)
	}
}
