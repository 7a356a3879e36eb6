package raftfsm

import (
	"maps"
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// promise gives a share its extra specs and the fields that follow from them. The proposer
// has read the specs: what a value means is not for the state machine to say, but for
// replication_type, on which its own rules stand.
func (tx *txn) promise(s, asked *tarnv1.Share) *Error {
	specs := asked.GetExtraSpecs()
	kind, known := replicationTypes[specs[extraspec.ReplicationTypeKey]]
	if !known {
		return refuse(InvalidArgument, "extra_specs."+extraspec.ReplicationTypeKey, "%q is not one of writable, readable, dr", specs[extraspec.ReplicationTypeKey])
	}
	if t, ok := tx.s.ShareType(s.GetShareTypeId()); ok && maps.Equal(specs, t.GetExtraSpecs()) {
		specs = t.GetExtraSpecs() // shared by all shares that have the same
	}
	s.ExtraSpecs, s.OwnSpecKeys, s.ReplicationType, s.Rpo = specs, asked.GetOwnSpecKeys(), kind, asked.GetRpo()
	s.SnapshotSupport, s.CreateShareFromSnapshotSupport = asked.GetSnapshotSupport(), asked.GetCreateShareFromSnapshotSupport()
	s.RevertToSnapshotSupport = asked.GetRevertToSnapshotSupport()
	return nil
}

// followsType reports that specs are the type's, but for the share's own keys.
func followsType(specs map[string]string, own []string, t *tarnv1.ShareType) bool {
	for _, m := range []map[string]string{specs, t.GetExtraSpecs()} {
		for key := range m {
			value, has := specs[key]
			theirs, hasToo := t.GetExtraSpecs()[key]
			if (value != theirs || has != hasToo) && !slices.Contains(own, key) {
				return false
			}
		}
	}
	return true
}

// setShareSpecs replaces all that a share is promised.
func (tx *txn) setShareSpecs(c *raftv1.SetShareSpecs) (*tarnv1.Share, *Error) {
	old, next, err := tx.promised(c)
	if err != nil {
		return nil, err
	}
	if specsDiffer(old, next, extraspec.SquashKey, extraspec.AddressKey, extraspec.AddressPoolKey) || old.GetReplicationType() != next.GetReplicationType() {
		next.AccessRevision = tx.s.index // hosts apply the rules again
	}
	if now := next.GetServiceAddress(); now.GetAddress() != old.GetServiceAddress().GetAddress() {
		tx.noteAddress(next, now.GetPoolId(), now.GetAddress())
	}
	next = tx.saveShare(old, next)
	if old.GetReplicationType() != next.GetReplicationType() {
		tx.recast(next)
	}
	return next, nil
}

// promised is the share with its new promise, or why it cannot have that. It changes nothing.
func (tx *txn) promised(c *raftv1.SetShareSpecs) (old, next *tarnv1.Share, err *Error) {
	old, ok := tx.s.Share(c.GetId())
	if !ok {
		return nil, nil, missing("id", "share", c.GetId())
	}
	if old.GetRevision() != c.GetExpectedRevision() {
		return nil, nil, stale("share", c.GetId(), old.GetRevision(), c.GetExpectedRevision())
	}
	next = changeShare(old)
	if err := tx.promise(next, c.GetPromise()); err != nil {
		return nil, nil, err
	}
	if err := tx.checkReplicationChange(old, next); err != nil {
		return nil, nil, err
	}
	if err := tx.readdress(old, next); err != nil {
		return nil, nil, err
	}
	owner, _ := tx.owner(old)
	next.HomeZone = homeZone(next, owner)
	n := int64(tx.s.countReplicas(old.GetId()))
	return old, next, tx.checkQuota(next, replicaUse(next, n).minus(replicaUse(old, n)))
}

func (tx *txn) checkReplicationChange(old, next *tarnv1.Share) *Error {
	const field = "extra_specs." + extraspec.ReplicationTypeKey
	if old.GetReplicationType() == next.GetReplicationType() {
		return nil
	}
	owner, _ := tx.owner(old)
	switch {
	case writable(old) || writable(next):
		return refuse(FailedPrecondition, field, "a share is writable on all its replicas from its creation on or never; make a new share and copy the files")
	case owner == nil || leaving(owner.GetStatus()):
		return refuse(FailedPrecondition, field, "the share is %s", statusWord(owner.GetStatus()))
	case fencing(old) || preparing(old) != nil:
		return refuse(FailedPrecondition, field, "a promotion of the share is running; wait or cancel it first")
	case Unsettled(old):
		return refuse(FailedPrecondition, field, "the state was restored from a backup and it is not settled yet who may write the share; wait for its hosts, or decide about its unknown replicas")
	case next.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED:
		return nil
	}
	for _, r := range tx.s.ReplicasOfShare(old.GetId()) {
		if r.GetId() != owner.GetId() {
			return refuse(FailedPrecondition, field, "the share has %d replicas; delete all but the active one first: tarn replica delete %s",
				tx.s.countReplicas(old.GetId()), r.GetId())
		}
	}
	return nil
}

// recast gives the replicas of a share the state that its replication_type wants.
func (tx *txn) recast(s *tarnv1.Share) {
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		next := tx.changeReplica(r)
		if r.GetId() != s.GetFencing().GetOwnerReplicaId() {
			next.CastRulesToReadonly = readable(s)
		} else if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
			next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED
		} else {
			next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
		}
		tx.putReplica(next)
	}
}

// PlanShareSpecs says what the command would make of the share if it were the next one.
func (v *View) PlanShareSpecs(c *raftv1.SetShareSpecs) (*tarnv1.Share, *Error) {
	_, next, err := begin(v.state).promised(c)
	return next, err
}

func specsDiffer(a, b *tarnv1.Share, keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return a.GetExtraSpecs()[key] != b.GetExtraSpecs()[key] })
}
