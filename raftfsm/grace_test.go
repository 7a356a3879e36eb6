package raftfsm

import (
	"fmt"
	"slices"
	"testing"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (n *node) formers(id string) (all []string) {
	for _, f := range n.getReplica(id).GetFormerKeeps() {
		all = append(all, f.GetKeep())
	}
	return all
}

func (n *node) keepOnShare(policy string, now bool) {
	n.do(&raftv1.SetShareSpecs{Id: "s", ExpectedRevision: n.getShare("s").GetRevision(), Now: now, Promise: &tarnv1.Share{
		ExtraSpecs: map[string]string{extraspec.ReplicationTypeKey: "readable", extraspec.KeepKey: policy},
	}})
}

func TestReplacedPolicyHasAGracePeriod(t *testing.T) {
	n := withHistory(t)
	want := func(id string, policies ...string) {
		t.Helper()
		if got := n.formers(id); !slices.Equal(got, policies) {
			t.Errorf("%s has the former policies %q, want %q", id, got, policies)
		}
	}
	n.keepOnShare("30d:1d", false)
	n.do(&raftv1.SetReplicaKeep{Id: "s-r2", Keep: "90d:1d"})
	want("s-r1") // older nodes would not record it
	n.do(&raftv1.SetCommandVersion{Version: Version9})
	n.keepOnShare("30m:1m", false)
	n.keepOnShare("none", false)
	want("s-r1", "30d:1d", "30m:1m")
	want("s-r2")
	n.keepOnShare("30d:1d", false)
	want("s-r1", "30m:1m", "none")
	n.keepOnShare("30d:1d", true)
	want("s-r1")

	n.do(&raftv1.SetReplicaKeep{Id: "s-r2", Keep: "30d:1d,claim:auto"})
	keep := extraspec.Keep(n.getShare("s"), n.getReplica("s-r2"))
	if r := keep.GetRules(); len(r) != 2 || r[0].GetUntil() == nil || r[1].GetUntil() != nil || len(keep.GetClaims()) > 0 || len(keep.GetLaterClaims()) != 1 {
		t.Errorf("the agent is told %v", keep)
	}
	for i := range maxFormerKeeps {
		n.do(&raftv1.SetReplicaKeep{Id: "s-r2", Keep: fmt.Sprint(i+1, "h:all")})
	}
	want("s-r2", extraspec.KeepAll)
}

func TestLeavingHostEndsOnlyItsOwnShares(t *testing.T) {
	n := withHistory(t)
	n.do(&raftv1.SetCommandVersion{Version: Version9})
	n.snapshot("s", "kept")
	n.do(&raftv1.EndHostShares{HostId: "h2"})
	n.getReplica("s-r2")
	n.do(&raftv1.EndHostShares{HostId: "h1"})
	if _, left := n.f.View().Replica("s-r2"); left {
		t.Error("the copy can still be promoted")
	}
}
