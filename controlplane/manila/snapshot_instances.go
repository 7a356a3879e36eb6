package manila

import (
	"context"
	"net/http"

	tarnv1 "tarn/proto/tarn/v1"
)

func snapshotInstanceRoutes() []route {
	return []route{
		{"GET snapshot-instances", since(19), forOperators(listSnapshotInstances(snapshotInstanceSummary))},
		{"GET snapshot-instances/detail", since(19), forOperators(listSnapshotInstances(snapshotInstanceDetail))},
		{"GET snapshot-instances/*", since(19), forOperators(showSnapshotInstance)},
		{"POST snapshot-instances/*/action", since(19), forOperators(actions(action{"reset_status", span{}, resetSnapshotInstance}))},
	}
}

type snapshotInstance = *tarnv1.SnapshotInstance

var snapshotInstanceSummary = view[snapshotInstance]{
	{name: "id", of: func(_ *call, i snapshotInstance) any { return i.GetId() }},
	{name: "snapshot_id", of: func(_ *call, i snapshotInstance) any { return i.GetSnapshotId() }},
	{name: "status", of: func(_ *call, i snapshotInstance) any { return statuses[i.GetStatus()] }},
}

var snapshotInstanceDetail = snapshotInstanceSummary.with(view[snapshotInstance]{
	{name: "created_at", of: func(_ *call, i snapshotInstance) any { return i.GetCreatedAt() }},
	{name: "updated_at", of: func(_ *call, i snapshotInstance) any { return i.GetUpdatedAt() }},
	{name: "share_id", of: func(_ *call, i snapshotInstance) any { return i.GetShareId() }},
	{name: "share_instance_id", of: func(_ *call, i snapshotInstance) any { return i.GetReplicaId() }},
	{name: "progress", of: func(_ *call, i snapshotInstance) any { return orNull(i.GetProgress()) }},
	{name: "provider_location", of: func(_ *call, i snapshotInstance) any { return orNull(i.GetProviderLocation()) }},
}...)

func listSnapshotInstances(v view[snapshotInstance]) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		return v.list(c, "snapshot_instances", "snapshot_instances_links", listing[snapshotInstance]{
			next: func(limit int32, token string) ([]snapshotInstance, string, int32, error) {
				page, err := c.api.snapshots.ListSnapshotInstances(ctx, &tarnv1.ListSnapshotInstancesRequest{
					SnapshotId: c.query.Get("snapshot_id"), Limit: limit, PageToken: token,
				})
				return page.GetSnapshotInstances(), page.GetNextPageToken(), 0, err
			},
		})
	}
}

func showSnapshotInstance(ctx context.Context, c *call) (reply, error) {
	i, err := c.api.snapshots.GetSnapshotInstance(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "snapshot_instance", snapshotInstanceDetail, i, err)
}

// resetSnapshotInstance resets the snapshot, whose status is that of its instance on the active replica.
func resetSnapshotInstance(ctx context.Context, c *call, o *object) (reply, error) {
	i, err := c.api.snapshots.GetSnapshotInstance(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	if err != nil {
		return reply{}, err
	}
	s, err := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: i.GetShareId()})
	if err != nil {
		return reply{}, err
	}
	if s.GetFencing().GetOwnerReplicaId() != i.GetReplicaId() {
		return reply{}, refuse(http.StatusBadRequest, "On a secondary the status is what its host reports: resync replica %s instead.", i.GetReplicaId())
	}
	c.vars[0] = i.GetSnapshotId()
	return resetSnapshotStatus(ctx, c, o)
}
