package cli

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"tarn/controlplane/workflow"
	tarnv1 "tarn/proto/tarn/v1"
)

// A cluster with an older control-plane node cannot drain to a target, and its plain drain would choose
// any host. The command line then moves the replicas itself. Such a cluster has no writable shares and
// no retention policies per replica.

// moveAll creates all new replicas at once, and deletes each old replica when its replacement is in
// sync.
func (c *hostReplace) moveAll(ctx context.Context, a *app, r workflow.Replacement, lost bool) error {
	old, err := a.api.Hosts.DisableHost(ctx, &tarnv1.DisableHostRequest{Id: r.Old.GetId(), Reason: c.reason()})
	if err != nil {
		return err
	}
	leaving, err := workflow.ReplicasOn(ctx, a.api, old)
	if err != nil {
		return err
	}
	next := make([]*tarnv1.Replica, len(leaving))
	for i, replica := range leaving {
		if err := c.awaitSource(ctx, a, replica.GetShareId()); err != nil {
			return err
		}
		if next[i], err = workflow.EnsureReplicaOn(ctx, a.api, &tarnv1.CreateReplicaRequest{ShareId: replica.GetShareId()}, r.By, r.Pool); err != nil {
			return fmt.Errorf("share %s: %w", replica.GetShareId(), err)
		}
	}
	for i, replica := range leaving {
		a.SetPending("the copies are made all the same", "the same command goes on with what is left")
		if err := c.move(ctx, a, replica, next[i], lost); err != nil {
			return err
		}
	}
	return a.await(ctx, waitFlags{Timeout: c.Timeout}, "host "+old.GetName(), func(ctx context.Context) (progress, error) {
		now, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: old.GetId()})
		return drainProgress(now, max(old.GetReplicaCount(), 1)), err
	})
}

// awaitSource waits until a share that has just failed over is available, since it gets no replica before.
func (c *hostReplace) awaitSource(ctx context.Context, a *app, shareID string) error {
	s, err := a.share(ctx, shareID)
	if s.GetStatus() == tarnv1.Status_STATUS_REPLICATION_CHANGE {
		_, err = awaitAvailable(ctx, a, waitFlags{Timeout: c.Timeout}, "share "+shareID, shareID, a.api.Shares.GetShare)
	}
	return err
}

func (c *hostReplace) move(ctx context.Context, a *app, old, next *tarnv1.Replica, lost bool) error {
	flags := waitFlags{Timeout: c.Timeout}
	next, err := a.awaitInSync(ctx, flags, next.GetId())
	if err == nil {
		old, err = a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: old.GetId()})
	}
	if err != nil {
		return err
	}
	if isActive(old) {
		op := uuid.NewString()
		if _, err := a.api.Replicas.PromoteReplica(ctx, &tarnv1.PromoteReplicaRequest{Id: next.GetId(), OpId: op}); err != nil {
			return err
		}
		if _, err := a.awaitActive(ctx, flags, next, op); err != nil {
			return err
		}
	}
	if why := olderHistoryReason(old, next); why != "" && !lost {
		return fail(exitRefused, "replica %s %s, and may have older snapshots that no other replica has", old.GetId(), why).
			next("`tarn replica unmanage %s --wait` keeps them, `tarn replica delete %[1]s --wait` destroys them; then repeat the command", old.GetId())
	}
	_, err = a.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: old.GetId(), Force: lost})
	return err
}

func olderHistoryReason(r, successor *tarnv1.Replica) string {
	has, gets := r.GetObserved().GetHistory(), successor.GetObserved().GetHistory()
	switch {
	case r.GetManagedFrom() != "":
		return "was the dataset " + r.GetManagedFrom()
	case !isActive(r) && gets != nil && has.GetKeptStates() > gets.GetKeptStates():
		return "has a longer history than its successor"
	}
	return ""
}
