package raftfsm

import (
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// View is the state at one index: immutable, safe for concurrent use, and cheap
// to hold. The records it returns are shared by all readers: change a clone, never
// them. Sequences are in the order of ids unless they say otherwise.
type View struct{ *state }

// Index of the last command in the view; 0 for an empty state.
func (v *View) Index() uint64 { return v.index }

// Time is the state's clock: the latest time a proposer stamped, never falling.
func (v *View) Time() time.Time { return v.lastTime }

// Hash chains all commands up to Index; for CheckHash.
func (v *View) Hash() []byte { h := v.hash; return h[:] }

// CommandVersion is what every member of the cluster can apply; commands that need
// more are not proposed.
func (v *View) CommandVersion() uint32 { return v.minVersion }

// LeaseWait is how long after its last possible grant a lease may still be held, by
// whichever leader it was granted; 0 where no leader of Version6 has said so.
func (v *View) LeaseWait() time.Duration { return v.leaseWait }

// Restored reports that the state was once put back from a backup: such a log begins
// RestoredGap above it, which no other one ever reaches.
func (v *View) Restored() bool { return v.index >= RestoredGap }

// ClusterID is empty until InitCluster.
func (v *View) ClusterID() string { return v.clusterID }

// Changed is closed when a later state than this view exists.
func (v *View) Changed() <-chan struct{} { return v.changed }

// HostRevision is the raft index of the last change that can alter what the host is
// assigned: its replicas, their shares, siblings, rules, snapshots and sources. It never
// falls, and after a restore it may be higher than on other nodes, so compare with <=.
// The channel is closed by the next such change.
func (v *View) HostRevision(hostID string) (revision uint64, changed <-chan struct{}) {
	if w, ok := v.watch.get(&hostWatch{host: hostID}); ok {
		return w.revision, w.changed
	}
	return 0, v.changed
}

// HostChanges are the shares for which the host may be assigned something else than at a
// revision of its own, sorted; false if that is too long ago to tell.
func (v *View) HostChanges(hostID string, since uint64) (shares []string, known bool) {
	w, ok := v.watch.get(&hostWatch{host: hostID})
	if !ok || since < w.since {
		return nil, false
	}
	for _, c := range w.recent {
		if c.revision > since {
			shares = append(shares, c.shares...)
		}
	}
	slices.Sort(shares)
	return slices.Compact(shares), true
}

// ShareTypes yields every share type.
func (v *View) ShareTypes() iter.Seq[*tarnv1.ShareType] { return v.types.all() }

// Shares yields every share.
func (v *View) Shares() iter.Seq[*tarnv1.Share] { return v.shares.all() }

// Replicas yields every replica.
func (v *View) Replicas() iter.Seq[*tarnv1.Replica] { return v.replicas.all() }

// Snapshots yields every snapshot.
func (v *View) Snapshots() iter.Seq[*tarnv1.Snapshot] { return v.snapshots.all() }

// Hosts yields every host.
func (v *View) Hosts() iter.Seq[*tarnv1.Host] { return v.hosts.all() }

// Messages yields every user message.
func (v *View) Messages() iter.Seq[*tarnv1.UserMessage] { return v.messages.all() }

// ExpandSnapshot returns a clone with the aggregate status.
func (v *View) ExpandSnapshot(snap *tarnv1.Snapshot) *tarnv1.Snapshot {
	out := proto.CloneOf(snap)
	out.Status = v.SnapshotStatus(snap)
	return out
}

// ExpandRule returns a clone with the rule's state, the worst over its replicas.
func (v *View) ExpandRule(rule *tarnv1.AccessRule) *tarnv1.AccessRule {
	out := proto.CloneOf(rule)
	out.State = v.ruleState(rule)
	return out
}

// ExpandReplica returns a clone whose export locations carry its state and zone.
// Observations are the caller's to add.
func (v *View) ExpandReplica(r *tarnv1.Replica) *tarnv1.Replica {
	out := proto.CloneOf(r)
	out.ExportLocations, out.Observed = expandExports(r), nil
	if s, ok := v.Share(r.GetShareId()); ok {
		out.Status, out.ReplicaState = shownReplica(s, r), ShownState(r)
	}
	return out
}
