package api

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// DeleteShare implements tarnv1connect.ShareServiceHandler.
func (s *shares) DeleteShare(ctx context.Context, req *tarnv1.DeleteShareRequest) (*tarnv1.Empty, error) {
	who, containers := gate.From(ctx), containerCheck{core: s.core, patience: deletionPatience}
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		share, err := who.Share(v, req.GetId())
		if refusal := v.CheckDeletionKeeps(share); err == nil && refusal != nil {
			return nil, refusal
		}
		unmounts := !v.KeepsDataset(share) && v.CheckMethod("DeleteShare", "id", share) == nil
		if owner, ok := v.Replica(share.GetFencing().GetOwnerReplicaId()); ok && !req.GetForce() && unmounts {
			err = containers.beforeDeletion(ctx, v, owner)
		}
		return &raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{
			Id: req.GetId(), ExpectedRevision: req.GetRevision(), Force: req.GetForce(), Name: nameForAudit(v, req.GetId()),
		}}}, err
	}))
}

// maxLookedFor bounds the datasets of a tree that its owner looks for before a deletion. Parents come first.
const maxLookedFor = 8

// copyCheck has the checks before the deletion of a copy. It belongs to one request, and asks each host only once.
type copyCheck struct {
	containerCheck
	looked, hasTurn bool
	// vanished has the ids of the active replicas whose datasets their host has just not found.
	vanished []string
}

// check asks both hosts at once.
func (c *copyCheck) check(ctx context.Context, v *raftfsm.View, r *tarnv1.Replica) error {
	var looking sync.WaitGroup
	if !c.looked {
		c.looked = true
		looking.Go(func() { c.vanished = c.lookForSource(ctx, v, r) })
	}
	err := c.beforeDeletion(ctx, v, r)
	looking.Wait()
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	if !c.hasTurn { // two copies that are deleted at once must not stand in for each other
		c.deleting.Lock()
		c.hasTurn = true
	}
	return c.checkNotLastData(c.State.View(), r)
}

// end is called when the deletion is in the log, or has failed.
func (c *copyCheck) end() {
	if c.hasTurn {
		c.deleting.Unlock()
	}
}

// lookForSource returns the active replicas in place that have no snapshot now. People destroy such datasets by hand,
// and the report on an idle one may take a minute to say so. Without an answer the reports decide.
func (c *copyCheck) lookForSource(ctx context.Context, v *raftfsm.View, r *tarnv1.Replica) []string {
	share, _ := v.Share(r.GetShareId())
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	if raftfsm.TreeRoot(owner) == "" || !c.reportsData(owner, time.Now()) {
		return nil
	}
	ids := []string{owner.GetId()}
	for _, m := range v.MembersOf(share) {
		if len(ids) < maxLookedFor {
			ids = append(ids, m.GetFencing().GetOwnerReplicaId())
		}
	}
	question := &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Snapshots{Snapshots: &tarnv1.SnapshotsQuestion{ReplicaIds: ids}}}
	answer, err := c.inquire(ctx, v, owner.GetHostId(), question, durationpb.New(c.patience))
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(ids, func(id string) bool { return len(answer.GetSnapshots().GetLists()[id].GetSnapshots()) > 0 })
}

// checkNotLastData refuses to delete a copy unless another replica reports the data of its share, and of each member.
func (c *copyCheck) checkNotLastData(v *raftfsm.View, r *tarnv1.Replica) error {
	share, _ := v.Share(r.GetShareId())
	// The state machine guards the bricks of a writable share, and the source of a recovery.
	guarded := raftfsm.Mirrored(share) || share.GetFencing().GetRecoveringFrom() == r.GetId()
	if guarded || v.Leaves(share) || raftfsm.Lends(r) {
		return nil
	}
	now := time.Now()
	for _, part := range slices.Concat([]*tarnv1.Share{share}, v.MembersOf(share)) {
		own := v.Beside(part, r)
		standsIn := func(other *tarnv1.Replica) bool {
			return other != own && c.reportsData(other, now) && !slices.Contains(c.vanished, other.GetId())
		}
		if c.mayHaveData(own, now) && !slices.ContainsFunc(v.ReplicasOfShare(part.GetId()), standsIn) {
			return gate.Refused(cause.WouldLoseData, "id", "nothing was changed: no other replica is known to have the data of share %s. "+
				"Look at its active replica with `tarn share show %s`; an operator can give the data up with `tarn replica delete %s --force`",
				problem.QuotedName(part), part.GetId(), r.GetId())
		}
	}
	return nil
}

// mayHaveData reports whether the deletion of a replica may destroy data that would stay otherwise. r may be nil.
func (c *core) mayHaveData(r *tarnv1.Replica, now time.Time) bool {
	if r == nil || raftfsm.IsGoing(r) && r.GetRemovalCheck() == nil {
		return false
	}
	report := c.Soft.FreshReport(r, now)
	received := r.GetLaunchedAt() != nil || report.GetHeadGuid() != 0
	return received && !reconcile.IsDestroyed(report.GetError())
}

// reportsData reports whether a replica stays, and its host says now that it has data. Silence proves nothing.
func (c *core) reportsData(r *tarnv1.Replica, now time.Time) bool {
	report := c.Soft.FreshReport(r, now)
	switch report.GetError().GetCode() {
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE,
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE:
		return false
	}
	_, poolLost := c.Soft.Contact(r).Host.PoolLost(r.GetPool())
	exists := report.GetHeadGuid() != 0 || report.GetReady()
	return raftfsm.HasData(r) && exists && !poolLost
}
