package raftfsm

import (
	"slices"
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestEveryVerbHasItsRow applies an empty command of each verb. A row whose method takes another
// message than its verb panics here.
func TestEveryVerbHasItsRow(t *testing.T) {
	fields := (&raftv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("verb").Fields()
	if fields.Len() != len(verbs) {
		t.Errorf("%d verbs have %d rows", fields.Len(), len(verbs))
	}
	for i := range fields.Len() {
		cmd := &raftv1.Command{}
		cmd.ProtoReflect().Mutable(fields.Get(i))
		if _, err := begin(newState()).apply(cmd); err != nil && err.Field == "verb" {
			t.Errorf("%s has no row in verbs", fields.Get(i).Name())
		}
	}
}

func TestEveryRecordKindHasItsRow(t *testing.T) {
	rec := (&raftv1.SnapshotRecord{}).ProtoReflect()
	fields := rec.Descriptor().Oneofs().ByName("record").Fields()
	if fields.Len() != len(recordKinds) {
		t.Errorf("%d kinds have %d rows", fields.Len(), len(recordKinds))
	}
	for i := range fields.Len() {
		l := newLoader(newState().header())
		record := rec.NewField(fields.Get(i)).Message().Interface()
		if !slices.ContainsFunc(recordKinds, func(kind recordKind) bool { return kind.restore(l, record) }) {
			t.Errorf("%s has no row in recordKinds", fields.Get(i).Name())
		}
	}
}

func TestLookUpFollowsEachChange(t *testing.T) {
	tx := begin(newState())
	hosts := func() *table[tarnv1.Host] { return mutable(tx.own, &tx.s.hosts) }
	expect := func(s *state, name string) {
		t.Helper()
		for range 2 { // the second time it has been found before
			if h, _ := s.Host("id"); h.GetName() != name {
				t.Errorf("it finds %v, want the name %q", h, name)
			}
		}
	}
	for _, name := range []string{"first", "second"} {
		hosts().put(&tarnv1.Host{Id: "id", Name: name})
		expect(tx.s, name)
	}
	earlier := tx.s
	tx = begin(earlier)
	hosts().put(&tarnv1.Host{Id: "id", Name: "third"})
	expect(tx.s, "third")
	hosts().remove(&tarnv1.Host{Id: "id"})
	expect(tx.s, "")
	expect(earlier, "second")
}

func TestMessagesAreCounted(t *testing.T) {
	l := newLoader(newState().header())
	for _, id := range []string{"a", "b", "b", "c"} {
		l.message(&tarnv1.UserMessage{Id: id, ProjectId: "p"})
	}
	for range 2 {
		l.tx.dropMessage(&tarnv1.UserMessage{Id: "a"})
	}
	if n := l.tx.s.messagesIn("p"); n != 2 {
		t.Errorf("%d messages are counted", n)
	}
}
