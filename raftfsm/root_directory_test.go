package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestRootDirectoryIsWantedOnce: from its version on, for a new share, until its host has
// said so.
func TestRootDirectoryIsWantedOnce(t *testing.T) {
	n := world(t)
	n.share("old", "readable")
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	if got := n.getShare("old").GetRootRevision(); got != 0 {
		t.Errorf("a share from before is to get another root directory: %d", got)
	}
	n.do(newShare("s", "readable"))
	made := n.getShare("s")
	wanted := made.GetRootRevision()
	done := func(revision uint64) *raftv1.Transitions {
		return &raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "s", RootRevision: revision}}}
	}
	if wanted == 0 {
		t.Fatalf("wanted since %d", wanted)
	}
	n.drops(done(wanted-1), 1)
	n.move(done(wanted))
	if now := n.getShare("s"); now.GetRootRevision() != 0 || now.GetRevision() != made.GetRevision() {
		t.Errorf("%d is left at revision %d, was %d", now.GetRootRevision(), now.GetRevision(), made.GetRevision())
	}
	n.drops(done(wanted), 1)
	checkInvariants(t, n.f.View())
}

// TestMountOptionsWaitForTheirVersion: older nodes do not keep them.
func TestMountOptionsWaitForTheirVersion(t *testing.T) {
	n := world(t)
	n.share("s", "readable")
	say := func() *tarnv1.ExportLocation {
		n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
			Id: "s-r1", ExpectedRevision: n.getReplica("s-r1").GetRevision(), SetExportLocations: true,
			ExportLocations: []*tarnv1.ExportLocation{{Id: "e", Path: "h:/p", MountOptions: new("vers=3")}},
		}}})
		return n.getReplica("s-r1").GetExportLocations()[0]
	}
	if got := say(); got.MountOptions != nil {
		t.Errorf("kept too early: %v", got)
	}
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	if got := say(); got.GetMountOptions() != "vers=3" {
		t.Errorf("not kept: %v", got)
	}
}
