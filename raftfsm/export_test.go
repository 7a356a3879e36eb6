package raftfsm

import (
	"iter"
	"testing"

	"pgregory.net/rapid"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Chaos is a machine with something of everything, for tests of what other packages make of
// its states. Each call of command applies a random command.
func Chaos(t *rapid.T) (machine *FSM, command func()) {
	n := busyWorld(t)
	return n.f, func() {
		switch rapid.IntRange(0, 9).Draw(t, "kind") {
		case 0: // a share that is made from another's snapshot, which its hosts hear of, too
			c := newShare("n1", "readable")
			c.Share.SnapshotId, c.Replica.HostId = "snap", rapid.SampledFrom([]string{"h1", "h2"}).Draw(t, "host")
			n.try(c)
		case 1:
			n.try(&raftv1.DeleteShare{Id: rapid.SampledFrom([]string{"n1", "n1", "single"}).Draw(t, "share"), Force: rapid.Bool().Draw(t, "force")})
		case 2:
			n.try(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
				Id: "n1-r1", Status: rapid.SampledFrom([]tarnv1.Status{available, deleting, tarnv1.Status_STATUS_ERROR}).Draw(t, "status"), Gone: rapid.Bool().Draw(t, "gone"),
			}}})
		case 3, 4:
			n.try(randomCheckpoint(t))
		default:
			n.f.Apply(n.entry(randomVerb(t)))
		}
	}
}

// Restored is a machine that has taken a view's snapshot.
func Restored(t *rapid.T, v *View) *FSM { return restored(t, dump(t, v)) }

// SnapshotInstances yields every snapshot instance.
func (v *View) SnapshotInstances() iter.Seq[*tarnv1.SnapshotInstance] { return v.instances.all() }

// Counts are totals of a view, all kept as the state changes.
type Counts struct {
	ShareTypes, Shares, Replicas, Snapshots, SnapshotInstances int
	AccessRules, Hosts, Messages, JoinTokens                   int
	// ReplicaStates counts replicas by replica_state; zero entries are absent.
	ReplicaStates map[tarnv1.ReplicaState]int
}

// Counts returns the totals in constant time.
func (v *View) Counts() Counts {
	c := Counts{
		ShareTypes: v.types.len(), Shares: v.shares.len(), Replicas: v.replicas.len(),
		Snapshots: v.snapshots.len(), SnapshotInstances: v.instances.len(), AccessRules: v.rules.len(),
		Hosts: v.hosts.len(), Messages: v.messages.len(), JoinTokens: v.tokens.len(),
		ReplicaStates: map[tarnv1.ReplicaState]int{},
	}
	for st, n := range v.states {
		if n > 0 {
			c.ReplicaStates[tarnv1.ReplicaState(st)] = n
		}
	}
	return c
}

// randomCheckpoint returns new heads, perhaps beside a change that ends a right or alters it.
func randomCheckpoint(t *rapid.T) *raftv1.Transitions {
	id := rapid.SampledFrom([]string{"rep-r1", "rep-r2", "single-r1", "lag-r1"}).Draw(t, "replica")
	all := &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: id, HeadGuid: new(rapid.Uint64Range(0, 5).Draw(t, "head"))}}}
	switch share := rapid.SampledFrom([]string{"rep", "single", "lag"}).Draw(t, "share"); rapid.IntRange(0, 3).Draw(t, "beside") {
	case 0:
		all.Shares = []*raftv1.ShareTransition{{Id: share, ForeignEpoch: 7}}
	case 1:
		all.Replicas[0].Status = tarnv1.Status_STATUS_ERROR
	}
	return all
}

// Checkpoints is a machine whose share rep gets a new head at each call of checkpoint.
func Checkpoints(t *testing.T) (machine *FSM, checkpoint func(guid uint64)) {
	n := busyWorld(t)
	return n.f, func(guid uint64) {
		n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: "rep-r1", HeadGuid: &guid}}})
	}
}
