package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// notedBy applies a command of an actor that has a note for the audit log.
func (n *node) notedBy(actor string, verb any) {
	n.t.Helper()
	cmd := wrap(n.t, verb)
	cmd.Audit, cmd.Actor = &raftv1.AuditNote{}, actor
	n.f.Apply(n.entry(cmd))
}

func keptActions(v *View) (all []string) {
	for r := range v.KeptAudit(0) {
		all = append(all, r.GetActor()+" "+r.GetAction())
	}
	return all
}

// TestNoiseDoesNotPushOutWhatMatters: a revocation outlasts more changes of metadata than
// there is room for.
func TestNoiseDoesNotPushOutWhatMatters(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.notedBy("op", &raftv1.RevokeUser{Id: "dave", Reason: "left"})
	for i := range maxAudit + 10 {
		n.notedBy("eve", &raftv1.DeleteMessage{Id: fmt.Sprint(i)})
	}
	v := n.f.View()
	if got := keptActions(v); len(got) != 1 || got[0] != "op revoke_user" {
		t.Errorf("kept: %v", got)
	}
	checkChain(t, v)
	again := restored(t, dump(t, v))
	if !bytes.Equal(dump(t, again.View()), dump(t, v)) {
		t.Error("what is kept does not survive a round trip")
	}
}

// aged lets go of n records of an actor's.
func aged(s *state, actor, action string, n int) *state {
	next, own := *s, &token{}
	for range n {
		next.index++
		r := &tarnv1.AuditRecord{Seq: next.index, Actor: actor, Action: action, Result: auditDone}
		r.Hash = AuditHash(r)
		next.evictAudit(own, r)
	}
	return &next
}

func TestWhatIsKeptForLonger(t *testing.T) {
	for _, c := range []struct {
		name    string
		version uint32
		action  string
		want    int
	}{
		{"a revocation", Version7, "revoke_user", 1},
		{"a promotion", Version7, "promote_replica", 1},
		{"a deletion", Version7, "delete_share", 1},
		{"metadata", Version7, "update_share", 0},
		{"before the version that keeps them", Version6, "revoke_user", 0},
	} {
		s := newState()
		s.minVersion = c.version
		if got := len(keptActions(&View{aged(s, "op", c.action, 1)})); got != c.want {
			t.Errorf("%s: %d kept, want %d", c.name, got, c.want)
		}
	}
}

// TestNobodyPushesOutWhatOthersDid fills the room for what matters by one actor.
func TestNobodyPushesOutWhatOthersDid(t *testing.T) {
	s := newState()
	s.minVersion = Version7
	v := &View{aged(aged(s, "op", "revoke_user", 1), "eve", "delete_snapshot", maxKeptAudit+100)}
	got := keptActions(v)
	if len(got) != maxKeptAudit || got[0] != "op revoke_user" || got[1] != "eve delete_snapshot" {
		t.Errorf("%d kept, the first are %v", len(got), got[:2])
	}
	chains := KeptChains{}
	for r, l := range v.KeptAudit(0) {
		if err := chains.Follow(r, l); err != nil {
			t.Fatal(err)
		}
	}
}

// TestKeptAuditTamperingIsSeen changes and removes records that are kept for longer.
func TestKeptAuditTamperingIsSeen(t *testing.T) {
	var good []*raftv1.KeptAudit
	var last *tarnv1.AuditLink
	for seq := range uint64(4) {
		r := &tarnv1.AuditRecord{Seq: 10 * (seq + 1), Actor: "op", Action: "revoke_user", Result: auditDone}
		r.Hash = AuditHash(r)
		last = linkAudit(last, r)
		good = append(good, &raftv1.KeptAudit{Record: r, Link: last})
	}
	check := func(all []*raftv1.KeptAudit) error {
		chains := KeptChains{}
		for _, k := range all {
			if err := chains.Follow(k.GetRecord(), k.GetLink()); err != nil {
				return err
			}
		}
		return nil
	}
	if err := check(good); err != nil {
		t.Fatal(err)
	}
	changed := proto.CloneOf(good[2])
	changed.Record.Reason = "another"
	rehashed := proto.CloneOf(changed)
	rehashed.Record.Hash = AuditHash(rehashed.Record)
	for name, bad := range map[string][]*raftv1.KeptAudit{
		"taken out": {good[0], good[2], good[3]},
		"changed":   {good[0], good[1], changed, good[3]},
		"rehashed":  {good[0], good[1], rehashed, good[3]},
		"relinked":  {good[0], good[1], {Record: rehashed.Record, Link: linkAudit(good[1].Link, rehashed.Record)}, good[3]},
	} {
		if err := check(bad); !errors.Is(err, ErrAudit) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
