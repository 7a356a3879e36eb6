package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// pairs are metadata of n keys with 1,000 bytes each.
func pairs(n int) map[string]string {
	m := map[string]string{}
	for i := range n {
		m[fmt.Sprintf("%04d", i)] = strings.Repeat("v", 996)
	}
	return m
}

func ruleWith(i, kib int) *raftv1.AllowAccess {
	r := ruleFor(i)
	r.AccessRule.Metadata = pairs(kib)
	return r
}

// TestMetadataAreBounded: what was there before the bound stays, and can get smaller.
func TestMetadataAreBounded(t *testing.T) {
	n := atVersion(t, Version6)
	n.do(&raftv1.UpdateShare{Id: "s", SetMetadata: pairs(20)})
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.refused(InvalidArgument, "metadata", &raftv1.UpdateShare{Id: "s", SetMetadata: map[string]string{"more": "x"}})
	n.do(&raftv1.UpdateShare{Id: "s", UnsetMetadata: []string{"0000"}})
	name := "renamed"
	n.do(&raftv1.UpdateShare{Id: "s", Name: &name})
	n.refused(InvalidArgument, "metadata", &raftv1.UpdateReplicaMetadata{Id: "s-r1", SetMetadata: pairs(17)})
	n.do(&raftv1.UpdateReplicaMetadata{Id: "s-r1", SetMetadata: pairs(16)})
	for i := range 4 {
		n.do(ruleWith(i, 16))
	}
	n.refused(InvalidArgument, "metadata", ruleWith(4, 2))
	n.do(ruleWith(4, 0))
}

// TestMessagesOfAProjectAreBounded: the oldest goes, and only of that project.
func TestMessagesOfAProjectAreBounded(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	say := func(id, project string) {
		n.move(&raftv1.Transitions{Messages: []*tarnv1.UserMessage{{Id: id, ProjectId: project, ResourceId: id}}})
	}
	say("0", "other")
	for i := range maxMessages + 1 {
		say(fmt.Sprintf("m%04d", i), "p")
	}
	v := n.f.View()
	_, oldest := v.Message("m0000")
	_, next := v.Message("m0001")
	_, others := v.Message("0")
	if v.Counts().Messages != maxMessages+1 || oldest || !next || !others {
		t.Errorf("%d messages; oldest %t, next %t, another project's %t", v.Counts().Messages, oldest, next, others)
	}
}

// TestOutcomesOfOneActorAreBounded: whoever makes large changes forgets his own outcomes
// and nobody else's.
func TestOutcomesOfOneActorAreBounded(t *testing.T) {
	n := atVersion(t, Version7)
	n.keyed("bob", "k", &raftv1.DeleteShare{Id: "nope"})
	for i := range 300 {
		set := pairs(16)
		set["0000"] = fmt.Sprint(i)
		n.keyed("eve", fmt.Sprint(i), &raftv1.UpdateShare{Id: "s", SetMetadata: set})
	}
	v := n.f.View()
	if size := v.outcomeBytes; size > 5<<20 || size < 3<<20 {
		t.Errorf("%d bytes are kept", size)
	}
	if _, ok := v.Outcome("bob", &raftv1.RequestKey{Key: "k"}); !ok {
		t.Error("bob's outcome is forgotten for eve's")
	}
}

// TestIDsOfOtherProjectsTellNothing: what could not succeed anyway is refused as if the id
// were free, and what could is refused without the reason.
func TestIDsOfOtherProjectsTellNothing(t *testing.T) {
	n := atVersion(t, Version7)
	n.do(&raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{ProjectId: "spy", Limits: map[string]int64{QuotaShares: 0}}})
	spy := func(id string) *raftv1.CreateShare {
		c := newShare(id, "readable")
		c.Share.ProjectId, c.Replica.Id = "spy", "fresh"
		return c
	}
	for _, id := range []string{"s", "free"} {
		n.refused(ResourceExhausted, QuotaShares, spy(id))
	}
	n.do(&raftv1.ResetQuota{ProjectId: "spy"})
	if res := n.try(spy("s")); res.Err == nil || res.Err.Code != InvalidArgument || strings.Contains(res.Err.Message, "exists") {
		t.Errorf("taken by another project: %v", res.Err)
	}
	again := proto.CloneOf(newShare("s", "readable"))
	n.do(again) // the repetition in the own project
}
