package raftfsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestAFormerNameIsAnotherPersons: it is given again only by a word, which stays with the user.
func TestAFormerNameIsAnotherPersons(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.do(newUser("1", "dave"))
	n.do(&raftv1.RevokeUser{Id: "1", Reason: "left"})
	n.refused(AlreadyExists, "name", newUser("2", "dave"))
	told := newUser("2", "dave")
	told.User.FormerName = true
	if u := n.do(told).(*tarnv1.User); !u.GetFormerName() {
		t.Errorf("the word is lost: %v", u)
	}
	fresh := newUser("3", "erin")
	fresh.User.FormerName = true
	if u := n.do(fresh).(*tarnv1.User); u.GetFormerName() {
		t.Errorf("nobody was named erin: %v", u)
	}
}

func TestARenewedUserIsTheSamePerson(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.do(newUser("1", "ann"))
	end := timestamppb.New(epochStart.Add(24 * time.Hour))
	renew := &raftv1.PutUser{Renew: true, User: &tarnv1.User{Id: "1", ExpiresAt: end}, TokenHash: "next"}
	u := n.do(renew).(*tarnv1.User)
	v := n.f.View()
	_, old := v.UserByToken("hash of 1")
	now, ok := v.UserByToken("next")
	if u.GetName() != "ann" || u.GetRole() != "member" || !u.GetExpiresAt().AsTime().Equal(end.AsTime()) || old || !ok || now.GetId() != "1" {
		t.Errorf("renewed: %v; the old token is good: %t, the new one: %t", u, old, ok)
	}
	n.do(&raftv1.RevokeUser{Id: "1", Reason: "left"})
	n.refused(FailedPrecondition, "id", renew)
	n.refused(NotFound, "id", &raftv1.PutUser{Renew: true, User: &tarnv1.User{Id: "2", ExpiresAt: end}, TokenHash: "x"})
}

// TestTheSecondConsentIsAnotherPersons: not of somebody who has the first one's name now.
func TestTheSecondConsentIsAnotherPersons(t *testing.T) {
	for _, c := range []struct {
		second string
		counts bool
	}{
		{"user:dave/1", false},
		{"user:dave/2", false},
		{"spiffe://c/operator/1", false},
		{"user:erin/3", true},
		{"spiffe://c/operator/4", true},
	} {
		asks := &txn{s: &state{minVersion: Version7}}
		if asks.anotherPerson("user:dave/1", c.second) != c.counts {
			t.Errorf("%s is taken for another person than user:dave/1, or not: want %t", c.second, c.counts)
		}
		n := atVersion(t, CommandVersion)
		for _, actor := range []string{"user:dave/1", c.second} {
			if res := n.by(actor, &raftv1.PromoteReplica{
				Id: "s-r2", OpId: "op", Mode: forced, ExpectedEpoch: 1, SecondRequired: true,
				Consent: &tarnv1.Consent{Reason: "fire", MaxLoss: durationpb.New(time.Minute)},
			}); res.Err != nil {
				t.Fatal(res.Err)
			}
		}
		if given := n.getShare("s").GetFencing().GetSecond().GetGivenBy(); (given != "") != c.counts {
			t.Errorf("%s after user:dave/1: given by %q", c.second, given)
		}
	}
}

func TestJoinTokensAreWithdrawn(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.SetCommandVersion{Version: CommandVersion})
	for _, hash := range []string{"a", "b"} {
		n.do(&raftv1.PutJoinToken{Token: &raftv1.JoinToken{Hash: hash, Role: "agent"}})
	}
	n.do(&raftv1.RevokeJoinToken{Hash: "a", Id: "id of a"})
	n.refused(NotFound, "hash", &raftv1.UseJoinToken{Hash: "a", NodeId: "node"})
	n.refused(NotFound, "id", &raftv1.RevokeJoinToken{Hash: "a", Id: "id of a"})
	n.do(&raftv1.UseJoinToken{Hash: "b", NodeId: "node"})
	n.refused(FailedPrecondition, "id", &raftv1.RevokeJoinToken{Hash: "b"})
}
