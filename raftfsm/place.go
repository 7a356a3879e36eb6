package raftfsm

import (
	"strings"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// InPlaceCapability is the capability of a host whose agent can keep replicas in place.
const InPlaceCapability = "in_place"

// keepsInPlace reports whether a host's agent can keep replicas in place.
func keepsInPlace(h *tarnv1.Host) bool { return h.GetCapabilities()[InPlaceCapability] == "true" }

// DatasetOf returns Replica.dataset for a new replica of a share on host h. A copy has the owner's name below
// its own pool, unless it is named or exists. That of a whole pool is POOL/HOST/POOL.
// An agent that is not upgraded yet keeps it below its base.
func (s *state) DatasetOf(asked *tarnv1.Replica, share *tarnv1.Share, h *tarnv1.Host) string {
	owner, _ := s.Replica(share.GetFencing().GetOwnerReplicaId())
	_, below, named := strings.Cut(owner.GetDataset(), "/")
	switch {
	case !share.GetInPlace() || !keepsInPlace(h) || h.GetOffsite():
		return ""
	case asked.GetManagedFrom() != "":
		return asked.GetManagedFrom()
	case asked.GetDataset() == "" && !named && IsBackup(share):
		source, _ := s.Host(owner.GetHostId())
		return asked.GetPool() + "/" + source.GetName() + "/" + owner.GetPool()
	case asked.GetDataset() != "" || !named:
		return asked.GetDataset()
	}
	return asked.GetPool() + "/" + below
}

// checkPlace refuses a new replica whose dataset name is unusable on host h, or is another replica's.
func (tx *txn) checkPlace(asked *tarnv1.Replica, s *tarnv1.Share, h *tarnv1.Host) *Error {
	name := tx.s.DatasetOf(asked, s, h)
	switch {
	case asked.GetDataset() != "" && !s.GetInPlace():
		return refuseFor(cause.Unsupported, "dataset", "is for shares in place, as `tarn replicate` makes them")
	case asked.GetDataset() != "" && name != asked.GetDataset():
		return refuseFor(cause.NeedsUpgrade, "dataset", "the agent of host %s cannot name its datasets yet; upgrade it", h.GetName())
	case name != "" && !isBelow(name, asked.GetPool()) && !isWholePool(asked, s):
		return refuse(InvalidArgument, "dataset", "%q is no dataset below pool %q", name, asked.GetPool())
	case name == "" && asked.GetManagedFrom() == "":
		return nil
	}
	for r := range tx.s.ReplicasOnHost(h.GetId()) {
		if taken := r.GetDataset(); taken != "" && (taken == name || taken == asked.GetManagedFrom()) {
			return refuse(AlreadyExists, "dataset", "dataset %s of host %s is replica %s already; `tarn replica create --into` names another",
				taken, h.GetName(), r.GetId())
		}
	}
	return nil
}

// isWholePool reports whether asked is the source of a new backup, s, and is the root of its pool.
func isWholePool(asked *tarnv1.Replica, s *tarnv1.Share) bool {
	return IsBackup(s) && s.GetFencing() == nil && asked.GetManagedFrom() == asked.GetPool()
}

func isBelow(dataset, pool string) bool {
	rest, ok := strings.CutPrefix(dataset, pool+"/")
	return ok && rest != ""
}

// followMove records in next that the dataset of a replica in place was renamed on its host. The share's
// path follows the owner's mountpoint. It returns the share.
func (tx *txn) followMove(s *tarnv1.Share, next *tarnv1.Replica, t *raftv1.ReplicaTransition) *tarnv1.Share {
	if next.GetDataset() == "" || !isBelow(t.GetDataset(), next.GetPool()) {
		return s
	}
	former := next.GetDataset()
	if next.Dataset = t.GetDataset(); next.GetWantedDataset() == t.GetDataset() {
		next.WantedDataset = ""
	}
	if s.GetFencing().GetOwnerReplicaId() != next.GetId() || t.GetPath() == "" || s.GetPath() == "" {
		return s
	}
	moved := changeShare(s)
	if former != next.GetDataset() {
		tx.notePath(moved, next, former)
	}
	moved.Path = t.GetPath()
	return tx.saveShare(s, moved)
}

// HasOnePath reports whether all replicas of a share are mounted at the same path, except for local copies.
func HasOnePath(s *tarnv1.Share) bool {
	return s.GetPath() != "" || s.GetTree().GetContainer() && !s.GetTree().GetOwnPaths()
}
