package raftfsm

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// ShareType returns the type with the id.
func (s *state) ShareType(id string) (*tarnv1.ShareType, bool) {
	return s.types.get(&tarnv1.ShareType{Id: id})
}

// ShareTypeByName returns the type with the name.
func (s *state) ShareTypeByName(name string) (*tarnv1.ShareType, bool) {
	return first(s.types.with(typeByName, &tarnv1.ShareType{Name: name}))
}

// Share returns the share with the id, as stored; ExpandShare adds the output-only fields.
func (s *state) Share(id string) (*tarnv1.Share, bool) {
	if id == "" { // as for the group of a share that has none
		return nil, false
	}
	return s.shares.byID(id, func(key *tarnv1.Share, id string) { key.Id = id })
}

// SharesOfProject yields the project's shares.
func (s *state) SharesOfProject(project string) iter.Seq[*tarnv1.Share] {
	return s.shares.with(shareByProject, &tarnv1.Share{ProjectId: project})
}

// PublicShares yields the shares that are visible to every project.
func (s *state) PublicShares() iter.Seq[*tarnv1.Share] {
	return s.shares.from(sharePublic, &tarnv1.Share{}, func(*tarnv1.Share) bool { return true })
}

// SharesOfType yields the shares made with the type.
func (s *state) SharesOfType(id string) iter.Seq[*tarnv1.Share] {
	return s.shares.with(shareByType, &tarnv1.Share{ShareTypeId: id})
}

// SharesFromSnapshot yields the shares that were made from the snapshot.
func (s *state) SharesFromSnapshot(snapshotID string) iter.Seq[*tarnv1.Share] {
	return s.shares.with(shareBySnapshot, &tarnv1.Share{SnapshotId: snapshotID})
}

// Replica returns the replica with the id.
func (s *state) Replica(id string) (*tarnv1.Replica, bool) {
	return s.replicas.byID(id, func(key *tarnv1.Replica, id string) { key.Id = id })
}

func (s *state) replicasOf(shareID string) iter.Seq[*tarnv1.Replica] {
	return s.replicas.withBorrowed(replicaByShare, func(r *tarnv1.Replica) { r.ShareId = shareID })
}

// ReplicasOnHost yields the replicas on all pools of the host.
func (s *state) ReplicasOnHost(hostID string) iter.Seq[*tarnv1.Replica] {
	return s.replicas.with(replicaByHost, &tarnv1.Replica{HostId: hostID})
}

// ReplicasOfShare lists the share's replicas, oldest first, in a fresh slice.
func (s *state) ReplicasOfShare(shareID string) []*tarnv1.Replica {
	key := s.replicas.borrowKey(replicaByShare)
	defer s.replicas.returnKey(replicaByShare, key)
	key.ShareId = shareID
	all := s.replicas.collect(replicaByShare, key)
	slices.SortFunc(all, func(a, b *tarnv1.Replica) int {
		return cmp.Or(compareTime(a.GetCreatedAt(), b.GetCreatedAt()), strings.Compare(a.GetId(), b.GetId()))
	})
	return all
}

func (s *state) countReplicas(shareID string) int {
	n := 0
	for range s.replicasOf(shareID) {
		n++
	}
	return n
}

// Snapshot returns the snapshot with the id.
func (s *state) Snapshot(id string) (*tarnv1.Snapshot, bool) {
	return s.snapshots.byID(id, func(key *tarnv1.Snapshot, id string) { key.Id = id })
}

// SnapshotsOfShare yields the share's snapshots.
func (s *state) SnapshotsOfShare(shareID string) iter.Seq[*tarnv1.Snapshot] {
	return s.snapshots.withBorrowed(snapshotByShare, func(snap *tarnv1.Snapshot) { snap.ShareId = shareID })
}

// SnapshotsOfProject yields the project's snapshots.
func (s *state) SnapshotsOfProject(project string) iter.Seq[*tarnv1.Snapshot] {
	return s.snapshots.with(snapshotByProject, &tarnv1.Snapshot{ProjectId: project})
}

// SnapshotInstance returns the instance with the id.
func (s *state) SnapshotInstance(id string) (*tarnv1.SnapshotInstance, bool) {
	return s.instances.get(&tarnv1.SnapshotInstance{Id: id})
}

// InstancesOfSnapshot yields the snapshot's instances, by replica id.
func (s *state) InstancesOfSnapshot(snapshotID string) iter.Seq[*tarnv1.SnapshotInstance] {
	return s.instances.with(instanceBySnapshot, &tarnv1.SnapshotInstance{SnapshotId: snapshotID})
}

func (s *state) instancesOn(replicaID string) iter.Seq[*tarnv1.SnapshotInstance] {
	return s.instances.with(instanceByReplica, &tarnv1.SnapshotInstance{ReplicaId: replicaID})
}

// InstanceOn returns the instance of the snapshot on the replica.
func (s *state) InstanceOn(snapshotID, replicaID string) (*tarnv1.SnapshotInstance, bool) {
	pivot := &tarnv1.SnapshotInstance{SnapshotId: snapshotID, ReplicaId: replicaID}
	return first(s.instances.from(instanceBySnapshot, pivot, func(r *tarnv1.SnapshotInstance) bool {
		return r.GetSnapshotId() == snapshotID && r.GetReplicaId() == replicaID
	}))
}

// AccessRule returns the rule with the id, denied ones included.
func (s *state) AccessRule(id string) (*tarnv1.AccessRule, bool) {
	return s.rules.get(&tarnv1.AccessRule{Id: id})
}

// AccessRulesOfShare yields the share's rules, denied ones included.
func (s *state) AccessRulesOfShare(shareID string) iter.Seq[*tarnv1.AccessRule] {
	return s.rules.with(ruleByShare, &tarnv1.AccessRule{ShareId: shareID})
}

// Message returns the user message with the id.
func (s *state) Message(id string) (*tarnv1.UserMessage, bool) {
	return s.messages.get(&tarnv1.UserMessage{Id: id})
}

// MessagesAbout yields the messages about a resource.
func (s *state) MessagesAbout(id string) iter.Seq[*tarnv1.UserMessage] {
	return s.messages.from(messageBySubject, &tarnv1.UserMessage{ResourceId: id}, func(m *tarnv1.UserMessage) bool { return m.GetResourceId() == id })
}

// MessagesOfProject yields the project's messages.
func (s *state) MessagesOfProject(project string) iter.Seq[*tarnv1.UserMessage] {
	return s.messages.with(messageByProject, &tarnv1.UserMessage{ProjectId: project})
}

// Host returns the host with the id.
func (s *state) Host(id string) (*tarnv1.Host, bool) {
	return s.hosts.byID(id, func(key *tarnv1.Host, id string) { key.Id = id })
}

// HostByName returns the host with the name.
func (s *state) HostByName(name string) (*tarnv1.Host, bool) {
	return first(s.hosts.with(hostByName, &tarnv1.Host{Name: name}))
}

// JoinToken returns the token by the hash of its secret, expired and used ones included.
func (s *state) JoinToken(hash string) (*raftv1.JoinToken, bool) {
	return s.tokens.get(&raftv1.JoinToken{Hash: hash})
}

// QuotaLimits returns the limits set for exactly this scope, if any are.
func (s *state) QuotaLimits(project, user, shareType string) (*tarnv1.QuotaLimits, bool) {
	return s.quotas.get(&tarnv1.QuotaLimits{ProjectId: project, UserId: user, ShareTypeId: shareType})
}

func poolOf(h *tarnv1.Host, name string) (*tarnv1.Pool, bool) {
	for _, p := range h.GetPools() {
		if p.GetName() == name {
			return p, true
		}
	}
	return nil, false
}
