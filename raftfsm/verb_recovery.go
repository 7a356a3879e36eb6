package raftfsm

import (
	"slices"
	"strings"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A recovery gives a share whose replicas are lost a new owner, and fills that from an off-site replica. Until
// it ends the share is unsettled, and the owner receives like a secondary. A group begins and ends it as one.

// Recovering reports whether the share's owner is being filled from an off-site replica.
func Recovering(s *tarnv1.Share) bool { return s.GetFencing().GetRecoveringFrom() != "" }

func (tx *txn) beginRecovery(c *raftv1.BeginRecovery) (*tarnv1.Replica, *Error) {
	from, _ := tx.s.Replica(c.GetFromReplicaId())
	s, _ := tx.s.Share(from.GetShareId())
	if !IsOffsite(from) || !HasData(from) || IsMember(s) {
		return nil, refuse(FailedPrecondition, "id", "is no complete off-site replica of a share or of a whole group")
	}
	host, _, err := tx.placement(&tarnv1.Replica{HostId: c.GetHostId(), Pool: c.GetPool()})
	if err != nil {
		return nil, err
	}
	all := []*tarnv1.Share{s}
	if s.GetTree() != nil {
		all = append(all, slices.DeleteFunc(slices.Collect(tx.s.AllMembers(s.GetId())), func(m *tarnv1.Share) bool { return !IsMember(m) })...)
	}
	for _, m := range all {
		if source := tx.s.Beside(m, from); HasData(source) {
			err = tx.recoverShare(m, source, host, c)
		} else { // no data of this member are left
			owner, _ := tx.owner(m)
			tx.removeReplica(owner)
		}
		if err != nil {
			return nil, err
		}
	}
	s, _ = tx.s.Share(s.GetId())
	owner, _ := tx.owner(s)
	return owner, nil
}

// recoverShare makes a replica on host h the owner of s, to be filled from source. An owner that is being filled
// there already keeps its data.
func (tx *txn) recoverShare(s *tarnv1.Share, source *tarnv1.Replica, h *tarnv1.Host, c *raftv1.BeginRecovery) (err *Error) {
	owner, _ := tx.owner(s)
	if !Recovering(s) || owner.GetHostId() != h.GetId() || owner.GetPool() != c.GetPool() {
		if owner, err = tx.addHeir(s, owner, source, h, c.GetPool()); err != nil {
			return err
		}
	} else if s.GetFencing().GetRecoveringFrom() == source.GetId() && c.GetEpochs()[s.GetId()] <= s.GetFencing().GetEpoch() {
		return nil
	}
	s, _ = tx.s.Share(s.GetId())
	next := changeShare(s)
	f := next.GetFencing()
	f.Epoch = max(f.GetEpoch(), f.GetNewerEpoch(), c.GetEpochs()[s.GetId()])
	f.OwnerReplicaId, f.RecoveringFrom, f.Preparing, f.Loss = owner.GetId(), source.GetId(), nil, nil
	f.Proof, f.ProofDetail = tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED, ""
	clearProgress(f)
	settle(f)
	tx.nextEpoch(f, 0)
	f.UnknownReplicas = nil
	tx.saveShare(s, next)
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		if r.GetId() != owner.GetId() && !MayBeAway(r) {
			tx.removeReplica(r) // a dataset that turns up again is an orphan
		}
	}
	return nil
}

// addHeir adds the replica that takes the place of a lost owner. It has that one's name below its own pool, and
// the policy of the off-site replica, so that the history comes back, too.
func (tx *txn) addHeir(s *tarnv1.Share, lost, source *tarnv1.Replica, h *tarnv1.Host, pool string) (*tarnv1.Replica, *Error) {
	asked := &tarnv1.Replica{Id: derivedID(s.GetId(), tx.s.index), HostId: h.GetId(), Pool: pool, Keep: source.GetKeep()}
	if below, named := strings.CutPrefix(lost.GetDataset(), lost.GetPool()+"/"); named {
		asked.Dataset = pool + "/" + below
	}
	for r := range tx.s.ReplicasOnHost(h.GetId()) {
		if asked.GetDataset() != "" && r.GetDataset() == asked.GetDataset() && r.GetShareId() != s.GetId() {
			return nil, refuse(AlreadyExists, "host", "dataset %s of host %s is replica %s already; choose another pool", r.GetDataset(), h.GetName(), r.GetId())
		}
	}
	if err := tx.connectReplica(s, asked, h); err != nil {
		return nil, err
	}
	r := tx.newReplica(asked, s, h)
	r.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	tx.putReplica(r)
	return r, tx.addInstances(s, r.GetId(), tx.derivedInstances(s, r.GetId()))
}

func (tx *txn) endRecovery(c *raftv1.EndRecovery) *Error {
	s, ok := tx.s.Share(c.GetShareId())
	if !ok || !Recovering(s) || s.GetFencing().GetEpoch() != c.GetEpoch() {
		return refuse(Aborted, "epoch", "the recovery has changed or ended")
	}
	for _, m := range append(tx.s.MembersOf(s), s) {
		head := c.GetHeads()[m.GetId()]
		if head == 0 {
			return refuse(FailedPrecondition, "heads", "share %q is not filled yet", m.GetName())
		}
		next := changeShare(m)
		f := next.GetFencing()
		settle(f)
		tx.nextEpoch(f, head)
		f.RecoveringFrom, f.FsidEpoch, next.AccessRevision = "", f.GetEpoch(), tx.s.index
		tx.saveShare(m, next)
		old, _ := tx.owner(m)
		owner := tx.changeReplica(old)
		owner.Status, owner.LaunchedAt, owner.HeadGuid = tarnv1.Status_STATUS_REPLICATION_CHANGE, tx.now, head
		tx.putReplica(owner)
		for _, i := range slices.Collect(tx.s.instancesOn(owner.GetId())) {
			tx.settleInstance(i)
		}
	}
	return nil
}
