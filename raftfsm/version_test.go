package raftfsm

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// releasedVerbs is the number of verbs that the last release knows.
const releasedVerbs = 75

// A node of the last release halts at a verb that it does not know.
func TestOnlyReleasedVerbsPassInTheOldestVersion(t *testing.T) {
	fields := new(raftv1.Command).ProtoReflect().Descriptor().Oneofs().ByName("verb").Fields()
	passing := 0
	for i := range fields.Len() {
		c := &raftv1.Command{}
		c.ProtoReflect().Set(fields.Get(i), c.ProtoReflect().NewField(fields.Get(i)))
		switch needs := VersionOf(c); {
		case needs < OldestVersion && c.GetSetCommandVersion() == nil:
			t.Errorf("%s would be proposed at version %d", fields.Get(i).Name(), needs)
		case needs <= OldestVersion:
			passing++
		}
	}
	if passing != releasedVerbs {
		t.Errorf("%d verbs pass at version %d, want %d: a new verb needs version %d", passing, OldestVersion, releasedVerbs, CommandVersion)
	}
}

func TestVersionRisesAndStays(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.InitCluster{ClusterId: "c"})
	if got := n.f.View().CommandVersion(); got != 1 {
		t.Fatalf("a new log is at %d", got)
	}
	n.do(&raftv1.SetCommandVersion{Version: 2})
	n.do(&raftv1.SetCommandVersion{Version: 1})
	if got := n.f.View().CommandVersion(); got != 2 {
		t.Errorf("it fell to %d", got)
	}
	if got := restored(t, dump(t, n.f.View())).View().CommandVersion(); got != 2 {
		t.Errorf("restored at %d", got)
	}
	res := n.try(&raftv1.SetCommandVersion{Version: CommandVersion + 1})
	if res.Err == nil || !errors.Is(n.f.Halted(), ErrNewer) {
		t.Errorf("raised beyond what this node knows: %+v, halted %v", res, n.f.Halted())
	}
}

// TestGuardsWaitForTheirVersion: what nodes of version 1 let pass, a newer one lets pass
// in their company.
func TestGuardsWaitForTheirVersion(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	n.snapshot("s", "early")
	n.snapshot("s", "late")
	n.arrives("early", "s-r1", 0xe1)
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: forced, ExpectedEpoch: 1})
	n.do(&raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	n.do(&raftv1.CommitProof{ShareId: "s", OpId: "op", Epoch: 1, Proof: proofLease, Loss: &tarnv1.LossReport{KeptGuid: 0xb0, Bound: "at_least"}})
	n.arrives("late", "s-r1", 0xe2)
}

// TestOutcomesAreInTheHash: two nodes with the same commands and another outcome find
// out. The second one is made to differ by a record that the first one lacks.
func TestOutcomesAreInTheHash(t *testing.T) {
	build := func(version uint32, spoiled bool) *FSM {
		n := newNode(t)
		n.do(&raftv1.InitCluster{ClusterId: "c"})
		if version > 1 {
			n.do(&raftv1.SetCommandVersion{Version: version})
		}
		if spoiled {
			tx := begin(n.f.published.Load())
			mutable(tx.own, &tx.s.types).put(&tarnv1.ShareType{Id: "x", Name: "gold"})
			n.f.published.Store(tx.s)
		}
		n.try(&raftv1.PutShareType{ShareType: &tarnv1.ShareType{Id: "y", Name: "gold"}})
		return n.f
	}
	if a, b := build(1, false), build(1, true); !bytes.Equal(a.View().Hash(), b.View().Hash()) {
		t.Error("version 1 hashes more than commands: nodes of that version would halt")
	}
	a, b := build(2, false), build(2, true)
	if bytes.Equal(a.View().Hash(), b.View().Hash()) {
		t.Fatal("one accepted, the other refused, and the hashes are equal")
	}
	v := a.View()
	check := wrap(t, &raftv1.CheckHash{Index: v.Index(), Hash: v.Hash()})
	data, err := proto.Marshal(check)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range []*FSM{a, b} {
		f.Apply(&raft.Log{Index: v.Index() + 1, Term: 1, Data: data})
	}
	if a.Halted() != nil || a.Checked() != v.Index() {
		t.Errorf("the equal node: halted %v, checked %d", a.Halted(), a.Checked())
	}
	if !errors.Is(b.Halted(), errHash) || b.Checked() != 0 {
		t.Errorf("the other node: halted %v, checked %d", b.Halted(), b.Checked())
	}
}

// A node of Version8 refuses it, and all nodes must decide alike.
func TestGroupHasNoAddressBelowVersion9(t *testing.T) {
	group := &tarnv1.Share{Tree: &tarnv1.Tree{}, ExtraSpecs: map[string]string{"tarn:address_pool": "front"}}
	for version, refused := range map[uint32]bool{Version8: true, Version9: false} {
		err := (&state{minVersion: version}).CheckGroupSpecs(tarnv1.ReplicationType_REPLICATION_TYPE_DR, group)
		if (err != nil) != refused || refused && err.Field != "share_type" {
			t.Errorf("version %d: %v", version, err)
		}
	}
}
