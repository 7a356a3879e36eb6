package raftfsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// An off-site replica may be away for months, so nothing waits for it: it has no snapshot instances, takes no
// part in access rules, and its deletion is an order that its host finds later.

// IsOffsite reports whether a replica is on an off-site host. r may be nil.
func IsOffsite(r *tarnv1.Replica) bool { return r.GetOffsite() != nil }

func usesOffsite(cmd *raftv1.Command) bool {
	return cmd.GetRegisterHost().GetHost().GetOffsite() || IsOffsite(cmd.GetCreateReplica().GetReplica()) ||
		cmd.GetPutJoinToken().GetToken().GetRole() == "offsite"
}

// checkOffsite refuses a new replica that has settings which do not fit the kind of its host.
func checkOffsite(asked *tarnv1.Replica, h *tarnv1.Host) *Error {
	switch {
	case !h.GetOffsite() && IsOffsite(asked):
		return refuse(FailedPrecondition, "offsite", "host %s is not off-site; its replicas have the RPO and the rate limit of their share", h.GetName())
	case h.GetOffsite() && asked.GetManagedFrom()+asked.GetDataset()+asked.GetContainer() != "":
		return refuse(FailedPrecondition, "dataset", "off-site host %s names its datasets itself, and takes over none that exist", h.GetName())
	}
	return nil
}

// offsiteSettings returns the settings that were asked for, with their defaults.
func offsiteSettings(asked *tarnv1.Offsite) *tarnv1.Offsite {
	return &tarnv1.Offsite{Rpo: cmp.Or(asked.GetRpo(), durationpb.New(extraspec.OffsiteRPO)), Hours: asked.GetHours(), RateLimit: asked.GetRateLimit()}
}

func (tx *txn) setReplicaOffsite(c *raftv1.SetReplicaOffsite) (*tarnv1.Replica, *Error) {
	old, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	if !IsOffsite(old) {
		return nil, refuse(FailedPrecondition, "id", "the replica is not off-site, so it has the RPO and the rate limit of its share: see `tarn share set --help`")
	}
	next := proto.CloneOf(old)
	next.Offsite = offsiteSettings(c.GetOffsite())
	next.Offsite.SyncedAt = old.GetOffsite().GetSyncedAt()
	return tx.saveReplica(old, next), nil
}
