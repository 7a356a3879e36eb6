package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	"tarn/internal/cause"
	"tarn/internal/loop"
	"tarn/internal/promotion"
	tarnv1 "tarn/proto/tarn/v1"
)

// ErrFailed is wrapped by the error of a waiter whose work has failed or was cancelled. ListMessages has the cause.
var ErrFailed = errors.New("the work has failed")

// Poll calls look until that is done or fails, or ctx ends. It asks less often while the answers are slow.
func Poll(ctx context.Context, look func(context.Context) (done bool, err error)) error {
	for {
		begun := time.Now()
		if done, err := look(ctx); done || err != nil {
			return err
		}
		if err := loop.Sleep(ctx, min(max(150*time.Millisecond, 5*time.Since(begun)), 3*time.Second)); err != nil {
			return ctx.Err()
		}
	}
}

// Available reports whether work that leads to STATUS_AVAILABLE is done. An error status gives ErrFailed.
func Available(status tarnv1.Status) (bool, error) {
	if cause.OfStatus(status) == cause.Failed {
		return false, fmt.Errorf("%w: the status is %s", ErrFailed, status)
	}
	return status == tarnv1.Status_STATUS_AVAILABLE, nil
}

// InSync reports whether a replica is in sync, or active.
func InSync(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
}

// WaitForShare waits until a share is available, as after its creation, a resize or a revert.
func (c *Client) WaitForShare(ctx context.Context, id string) (share *tarnv1.Share, err error) {
	err = Poll(ctx, func(ctx context.Context) (_ bool, err error) {
		if share, err = c.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return false, err
		}
		return Available(share.GetStatus())
	})
	return share, err
}

// WaitForCopy waits until a replica is available and InSync.
func (c *Client) WaitForCopy(ctx context.Context, id string) (r *tarnv1.Replica, err error) {
	err = Poll(ctx, func(ctx context.Context) (done bool, err error) {
		if r, err = c.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id}); err == nil {
			done, err = Available(r.GetStatus())
		}
		if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ERROR {
			err = fmt.Errorf("%w: the replica is in the state error", ErrFailed)
		}
		return done && InSync(r), err
	})
	return r, err
}

// WaitForPromotion waits until the replica of an answer of PromoteReplica is active and available. The Promotion has the
// loss of a forced one. It is nil if the replica was active before.
func (c *Client) WaitForPromotion(ctx context.Context, begun *tarnv1.PromoteReplicaResponse) (op *tarnv1.Promotion, err error) {
	if begun.GetOpId() != "" {
		err = Poll(ctx, func(ctx context.Context) (_ bool, err error) {
			op, err = c.Promotion(ctx, begun.GetReplica(), begun.GetOpId())
			return op.GetOutcome() != tarnv1.PromotionOutcome_PROMOTION_OUTCOME_RUNNING, err
		})
		if err == nil && op.GetOutcome() != tarnv1.PromotionOutcome_PROMOTION_OUTCOME_COMPLETED {
			err = fmt.Errorf("%w: the outcome is %s", ErrFailed, op.GetOutcome())
		}
	}
	if err == nil {
		_, err = c.WaitForCopy(ctx, begun.GetReplica().GetId())
	}
	return op, err
}

// Promotion returns the promotion opID of replica r. If the cluster has no record of it, as of one that an early
// release began, it is derived from the share.
func (c *Client) Promotion(ctx context.Context, r *tarnv1.Replica, opID string) (*tarnv1.Promotion, error) {
	op, err := c.Replicas.GetPromotion(ctx, &tarnv1.GetPromotionRequest{OpId: opID, ShareId: r.GetShareId()})
	if connect.CodeOf(err) != connect.CodeNotFound {
		return op, err
	}
	share, err := c.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: r.GetShareId()})
	return promotion.Derive(share.GetFencing(), r, opID), err
}
