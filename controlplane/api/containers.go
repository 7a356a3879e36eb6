package api

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// deletionPatience is longer than the time between a host's reports, and shorter than a client's attempt at a deletion.
const deletionPatience = 8 * time.Second

// containerCheck refuses to stop a replica that a container would keep open, so that the change could not end. It belongs
// to one request, and asks the host only once.
type containerCheck struct {
	*core
	patience time.Duration
	asked    bool
	unbound  []string
}

// beforeStop lets the change go on if the host does not answer: ZFS destroys nothing that is still mounted.
func (c *containerCheck) beforeStop(ctx context.Context, v *raftfsm.View, r *tarnv1.Replica) error {
	report := c.Soft.FreshReport(r, time.Now())
	if r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE || report.GetMountpoint() == "" && report.GetTree() == nil {
		return nil
	}
	if !c.asked {
		question := &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Containers{Containers: &tarnv1.ContainersQuestion{ReplicaId: r.GetId()}}}
		answer, _ := c.inquire(ctx, v, r.GetHostId(), question, durationpb.New(c.patience))
		c.asked, c.unbound = true, answer.GetContainers().GetUnbound()
	}
	switch {
	case ctx.Err() != nil: // the caller has given up
		return ctx.Err()
	case len(c.unbound) == 0:
		return nil
	case !gate.From(ctx).IsOperator():
		return gate.Refused(cause.InUse, "id", "nothing was changed: the share is mounted in containers or services on its host; ask the operator to stop them")
	}
	return gate.Refused(cause.InUse, "id", "nothing was changed: the share is mounted in containers or services on %s, by %s. %s",
		hostpool.Host(r.GetHost()), strings.Join(c.unbound, ", "), reconcile.AdviceOnContainers)
}

// beforeDeletion is beforeStop for a replica in place. Other replicas are not for local programs, and are deleted by the
// thousand, so they do not wait for their host's next report.
func (c *containerCheck) beforeDeletion(ctx context.Context, v *raftfsm.View, r *tarnv1.Replica) error {
	if r.GetDataset() == "" {
		return nil
	}
	return c.beforeStop(ctx, v, r)
}
