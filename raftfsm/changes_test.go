package raftfsm_test

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"tarn/agent/assignments"
	"tarn/controlplane/assignment"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// TestChangesMakeTheWholeSet: whatever happens to the state, a host that is told what has
// changed has what it would have if it were told everything. Answers get lost, come again
// later, and come from nodes that lag behind or were restored.
func TestChangesMakeTheWholeSet(t *testing.T) {
	taken := 0
	rapid.Check(t, func(t *rapid.T) {
		machine, command := raftfsm.Chaos(t)
		views := []*raftfsm.View{machine.View()}
		host := rapid.SampledFrom([]string{"h1", "h2"}).Draw(t, "host")
		var have assignments.Set
		told := map[string]*tarnv1.Assignment{} // by replica, as the changes say
		var late []*tarnv1.AssignmentsResponse
		take := func(answer *tarnv1.AssignmentsResponse) bool {
			if answer.GetRevision() <= have.Revision {
				return false
			}
			change, err := have.Take(answer)
			follow(told, change)
			return err == nil
		}
		ask := func(v *raftfsm.View) {
			if revision, _ := v.HostRevision(host); revision <= have.Revision {
				return // the poll waits
			}
			answer := assignment.Answer(v, &tarnv1.AssignmentsRequest{HostId: host, AfterRevision: have.Revision, TakesChanges: true})
			late = append(late, answer)
			if rapid.IntRange(0, 3).Draw(t, "lost") == 0 {
				return
			}
			if !take(answer) {
				t.Fatalf("an answer to revision %d is not taken: %v", have.Revision, answer)
			}
			if answer.GetChangesSince() != 0 {
				taken++
			}
			same(t, v, host, have, told)
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "step") {
			case 0:
				take(rapid.SampledFrom(append(late, &tarnv1.AssignmentsResponse{})).Draw(t, "late"))
			case 1:
				views = append(views, raftfsm.Restored(t, machine.View()).View())
			case 2:
				ask(rapid.SampledFrom(views).Draw(t, "view"))
			case 3, 4:
				ask(machine.View())
			default:
				command()
				views = append(views, machine.View())
			}
		}
		ask(machine.View())
	})
	if !testing.Short() && taken == 0 {
		t.Error("no changes were ever taken, the test shows nothing")
	}
}

func follow(told map[string]*tarnv1.Assignment, change assignments.Change) {
	if change.Whole {
		clear(told)
	}
	for _, a := range change.Before {
		delete(told, a.GetReplicaId())
	}
	for _, a := range change.After {
		told[a.GetReplicaId()] = a
	}
}

// same compares what a host has with all that a state assigns to it.
func same(t *rapid.T, v *raftfsm.View, host string, have assignments.Set, told map[string]*tarnv1.Assignment) {
	want, revision := assignment.ForHost(v, host)
	got := slices.SortedFunc(maps.Values(told), func(a, b *tarnv1.Assignment) int { return cmp.Compare(a.GetReplicaId(), b.GetReplicaId()) })
	if have.Revision != revision || len(got) != len(want) || have.Len() != len(want) {
		t.Fatalf("%d assignments at revision %d, want %d at %d", len(got), have.Revision, len(want), revision)
	}
	for i, w := range want {
		if !proto.Equal(got[i], w) {
			t.Fatalf("at revision %d:\nhave %v\nwant %v", revision, got[i], w)
		}
	}
}
