package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// An off-site replica may be away for months, so nothing waits for it: it has no snapshot instances, takes no
// part in access rules, and its deletion is an order that its host finds later.
// A local copy, on a second pool of a host, may be away likewise.

// MayBeAway reports whether a replica is off-site or a local copy. r may be nil.
func MayBeAway(r *tarnv1.Replica) bool { return r.GetOffsite() != nil }

// IsLocalCopy reports whether a replica is a local copy. r may be nil.
func IsLocalCopy(r *tarnv1.Replica) bool { return r.GetOffsite().GetLocal() }

// IsOffsite reports whether a replica is on an off-site host. r may be nil.
func IsOffsite(r *tarnv1.Replica) bool { return MayBeAway(r) && !IsLocalCopy(r) }

// checkOffsite refuses a new replica that has settings which do not fit the kind of its host.
func checkOffsite(asked *tarnv1.Replica, h *tarnv1.Host) *Error {
	switch {
	case !h.GetOffsite() && IsOffsite(asked):
		return refuseFor(cause.Unsupported, "offsite", "host %s is not off-site, and has no other replica of the share; the replica has the RPO and the rate limit of its share", h.GetName())
	case h.GetOffsite() && asked.GetManagedFrom()+asked.GetDataset()+asked.GetContainer() != "":
		return refuseFor(cause.Unsupported, "dataset", "off-site host %s names its datasets itself, and takes over none that exist", h.GetName())
	}
	return nil
}

// offsiteSettings returns the settings that were asked for, with their defaults.
func offsiteSettings(asked *tarnv1.Offsite, local bool) *tarnv1.Offsite {
	return &tarnv1.Offsite{Rpo: cmp.Or(asked.GetRpo(), durationpb.New(extraspec.OffsiteRPO)), Hours: asked.GetHours(), RateLimit: asked.GetRateLimit(), Local: local}
}

func (tx *txn) setReplicaOffsite(c *raftv1.SetReplicaOffsite) (*tarnv1.Replica, *Error) {
	old, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	if !MayBeAway(old) && !tx.makeLocal(old) {
		return nil, refuseFor(cause.Unsupported, "id", "the replica is not off-site, and no second one on its host, so it has the RPO and the rate limit of its share: see `tarn share set --help`")
	}
	next := proto.CloneOf(old)
	next.Offsite = offsiteSettings(c.GetOffsite(), !IsOffsite(old))
	if was := old.GetOffsite(); was != nil {
		next.Offsite.SyncedAt, next.Offsite.PoolGuid, next.Offsite.DeletedSnapshots, next.Offsite.LentGuid = was.GetSyncedAt(), was.GetPoolGuid(), was.GetDeletedSnapshots(), was.GetLentGuid()
		next.Offsite.LentUntil, next.Offsite.LentWithoutHistory = was.GetLentUntil(), was.GetLentWithoutHistory()
	}
	return tx.saveReplica(old, next), nil
}

// notePool records the GUID of the pool of a replica that may be away, unless it has one. It reports whether it did.
func (tx *txn) notePool(r *tarnv1.Replica, h *tarnv1.Host) bool {
	pool, _ := poolOf(h, r.GetPool())
	if tx.s.minVersion < Version10 || !MayBeAway(r) || r.GetOffsite().GetPoolGuid() != "" || pool.GetGuid() == "" {
		return false
	}
	r.Offsite.PoolGuid = pool.GetGuid()
	return true
}

// notePools is notePool for the replicas of a host that has registered.
func (tx *txn) notePools(h *tarnv1.Host) {
	for _, r := range slices.Collect(tx.s.ReplicasOnHost(h.GetId())) {
		if !MayBeAway(r) {
			continue
		}
		if next := proto.CloneOf(r); tx.notePool(next, h) {
			tx.saveReplica(r, next)
		}
	}
}

// maxDeletedSnapshots limits Offsite.deleted_snapshots. The oldest are forgotten, and stay on that replica.
const maxDeletedSnapshots = 2000

// noteDeletion tells the replicas that may be away of a deleted snapshot. An off-site host notices a deletion by itself,
// and has to be told only of a state that gets its name back.
func (tx *txn) noteDeletion(snap *tarnv1.Snapshot) {
	deleted := deletionOf(snap)
	for _, r := range tx.s.ReplicasOfShare(snap.GetShareId()) {
		if tx.s.minVersion >= Version10 && (IsLocalCopy(r) || IsOffsite(r) && deleted.GetFormerName() != "") {
			next := proto.CloneOf(r)
			all := append(next.Offsite.DeletedSnapshots, deleted)
			next.Offsite.DeletedSnapshots = all[max(0, len(all)-maxDeletedSnapshots):]
			tx.saveReplica(r, next)
		}
	}
}

// makeLocal prepares a replica to become a local copy, as after a promotion and the way back. It reports whether it can be one.
func (tx *txn) makeLocal(r *tarnv1.Replica) bool {
	s, _ := tx.s.Share(r.GetShareId())
	if r.GetId() == s.GetFencing().GetOwnerReplicaId() || isFencing(s) || preparedPromotion(s) != nil || !tx.s.FitsLocalCopy(s, r.GetHostId(), r.GetPool()) {
		return false
	}
	for _, snap := range slices.Collect(tx.s.SnapshotsOfShare(s.GetId())) {
		if i, ok := tx.s.InstanceOn(snap.GetId(), r.GetId()); ok {
			tx.removeInstance(i)
		}
	}
	return true
}

// FitsLocalCopy reports whether a replica of a share on that pool can be a local copy.
func (s *state) FitsLocalCopy(share *tarnv1.Share, hostID, pool string) bool {
	h, _ := s.Host(hostID)
	return s.minVersion >= Version9 && !h.GetOffsite() && h.GetCapabilities()[pastCapability] == "true" && !Mirrored(share) && share.GetShareNetworkId() == "" &&
		slices.ContainsFunc(s.ReplicasOfShare(share.GetId()), func(r *tarnv1.Replica) bool { return r.GetHostId() == hostID && r.GetPool() != pool && !MayBeAway(r) })
}

// enlist makes a local copy an ordinary replica, for its promotion. The other replica on its host keeps the share's
// path, so each has its own from now on.
func (tx *txn) enlist(s *tarnv1.Share, r *tarnv1.Replica) (*tarnv1.Share, *tarnv1.Replica) {
	_ = tx.addInstances(s, r.GetId(), tx.derivedInstances(s, r.GetId())) // it has none, so no id is taken
	share, replica := changeShare(s), proto.CloneOf(r)
	share.Path, share.Tree, replica.Offsite = "", WithOwnPaths(s.GetTree()), nil
	return tx.saveShare(s, share), tx.saveReplica(r, replica)
}

// WithOwnPaths returns a copy of a tree whose replicas are mounted at their own mountpoints, or nil for nil.
func WithOwnPaths(tree *tarnv1.Tree) *tarnv1.Tree {
	if tree = proto.CloneOf(tree); tree != nil {
		tree.OwnPaths = true
	}
	return tree
}

// OnlyLocalCopies reports whether a pool has replicas, and all of them are local copies. It may then be away.
func (s *state) OnlyLocalCopies(hostID, pool string) (only bool) {
	for r := range s.ReplicasOnHost(hostID) {
		if r.GetPool() != pool {
			continue
		}
		if only = IsLocalCopy(r); !only {
			break
		}
	}
	return only
}
