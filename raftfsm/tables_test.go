package raftfsm

import (
	"slices"
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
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
