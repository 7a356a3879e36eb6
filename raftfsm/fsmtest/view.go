package fsmtest

import (
	"bytes"
	"crypto/sha256"
	"io"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// ViewOf returns the state that is restored from a snapshot with these records. No command has to be able to produce it.
func ViewOf(t testing.TB, records ...*raftv1.SnapshotRecord) *raftfsm.View {
	t.Helper()
	var snapshot bytes.Buffer
	add := func(m proto.Message) {
		if _, err := protodelim.MarshalTo(&snapshot, m); err != nil {
			t.Fatal(err)
		}
	}
	add(&raftv1.SnapshotHeader{Format: 1, Index: 1, Hash: make([]byte, sha256.Size), MinCommandVersion: raftfsm.CommandVersion})
	for _, r := range records {
		add(r)
	}
	snapshot.WriteByte(0)
	sum := sha256.Sum256(snapshot.Bytes())
	snapshot.Write(sum[:])
	fsm := raftfsm.New(raftfsm.Config{})
	if err := fsm.Restore(io.NopCloser(&snapshot)); err != nil {
		t.Fatal(err)
	}
	return fsm.View()
}
