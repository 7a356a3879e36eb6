package raftfsm_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"tarn/raftfsm"
)

// recordKey names a record: ids are chosen by callers, and each kind has its own.
type recordKey struct {
	kind raftfsm.Kind
	id   string
}

// recordsIn are all records that changes are told of.
func recordsIn(v *raftfsm.View) map[recordKey]proto.Message {
	all := map[recordKey]proto.Message{}
	for s := range v.Shares() {
		all[recordKey{raftfsm.KindShare, s.GetId()}] = v.ExpandShare(s)
	}
	for r := range v.Replicas() {
		all[recordKey{raftfsm.KindReplica, r.GetId()}] = r
	}
	for s := range v.Snapshots() {
		all[recordKey{raftfsm.KindSnapshot, s.GetId()}] = v.ExpandSnapshot(s)
	}
	for m := range v.Messages() {
		all[recordKey{raftfsm.KindMessage, m.GetId()}] = m
	}
	for h := range v.Hosts() {
		all[recordKey{raftfsm.KindHost, h.GetId()}] = h
	}
	return all
}

// TestChangesNameAllThatChanged: whoever takes each record that Changes names from the newer
// view has the records of that view.
func TestChangesNameAllThatChanged(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		machine, command := raftfsm.Chaos(t)
		first := machine.View()
		have, after := map[recordKey]proto.Message{}, uint64(0)
		take := func() {
			v := machine.View()
			now := recordsIn(v)
			changes, complete := v.Changes(after)
			if !complete {
				t.Fatalf("changes after %d were forgotten", after)
			}
			for _, c := range changes {
				if c.Index <= after || c.Index > v.Index() {
					t.Fatalf("a change at %d between %d and %d", c.Index, after, v.Index())
				}
				key := recordKey{c.Kind, c.ID}
				if have[key] = now[key]; now[key] == nil {
					delete(have, key)
				}
			}
			after = v.Index()
			if early, _ := first.Changes(after); len(early) > 0 {
				t.Fatalf("the view of %d tells of changes after %d", first.Index(), after)
			}
			for key, want := range now {
				if !proto.Equal(have[key], want) {
					t.Fatalf("%v is\n%v, told as\n%v", key, want, have[key])
				}
			}
			if len(have) != len(now) {
				t.Fatalf("%d records are told, %d are there", len(have), len(now))
			}
		}
		take()
		for range rapid.IntRange(1, 40).Draw(t, "commands") {
			command()
			if rapid.Bool().Draw(t, "look") {
				take()
			}
		}
		take()
	})
}
