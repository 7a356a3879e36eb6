package manila

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

func snapshotRoutes() []route {
	return append([]route{
		{"GET snapshots", span{}, listSnapshots(snapshotSummary)},
		{"GET snapshots/detail", span{}, listSnapshots(snapshotDetail)},
		{"GET snapshots/*", span{}, showSnapshot},
		{"POST snapshots", span{}, createSnapshot},
		{"PUT snapshots/*", span{}, updateSnapshot},
		{"DELETE snapshots/*", span{}, func(ctx context.Context, c *call) (reply, error) { return deleteSnapshot(ctx, c, false) }},
		{"POST snapshots/manage", since(12), manageSnapshot},
		{"POST snapshots/*/action", span{}, actions(append(withOldActionNames(
			action{"reset_status", span{}, resetSnapshotStatus},
			action{"force_delete", span{}, func(ctx context.Context, c *call, _ *object) (reply, error) { return deleteSnapshot(ctx, c, true) }},
		),
			action{"unmanage", since(12), unmanageSnapshot},
			action{"allow_access", since(32), snapshotAccess},
			action{"deny_access", since(32), snapshotAccess},
		)...)},
		{"GET snapshots/*/access-list", since(32), emptyOfSnapshot("snapshot_access_list")},
		{"GET snapshots/*/export-locations", since(32), emptyOfSnapshot("share_snapshot_export_locations")},
	}, metadataRoutes("snapshots", since(73), snapshotMetadata)...)
}

type snapshot = *tarnv1.Snapshot

var snapshotSummary = snapshotDetail.pick("id", "name", "links")

var snapshotDetail = view[snapshot]{
	{name: "id", of: func(_ *call, s snapshot) any { return s.GetId() }},
	{name: "share_id", of: func(_ *call, s snapshot) any { return s.GetShareId() }},
	{name: "share_size", of: func(_ *call, s snapshot) any { return s.GetSizeGib() }},
	{name: "created_at", of: func(_ *call, s snapshot) any { return s.GetCreatedAt() }},
	{name: "status", of: func(_ *call, s snapshot) any { return statuses[s.GetStatus()] }},
	{name: "name", of: func(_ *call, s snapshot) any { return orNull(s.GetName()) }},
	{name: "description", of: func(_ *call, s snapshot) any { return orNull(s.GetDescription()) }},
	{name: "size", of: func(_ *call, s snapshot) any { return s.GetSizeGib() }},
	{name: "share_proto", of: func(_ *call, s snapshot) any { return s.GetShareProto() }},
	{name: "links", of: func(c *call, s snapshot) any { return c.links("snapshots", s.GetId()) }},
	{name: "provider_location", span: since(12), admin: true, of: func(_ *call, s snapshot) any { return orNull(s.GetProviderLocation()) }},
	{name: "user_id", span: since(17), of: func(c *call, s snapshot) any { return orNull(c.userID(s.GetUserId())) }},
	{name: "project_id", span: since(17), of: func(_ *call, s snapshot) any { return s.GetProjectId() }},
	{name: "metadata", span: since(73), of: func(_ *call, s snapshot) any { return s.GetMetadata() }},
}

func listSnapshots(v view[snapshot]) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		q := query{c: c}
		req := &tarnv1.ListSnapshotsRequest{
			AllProjects: c.allTenants(), ShareId: q.text("share_id"), Name: q.text("name"), Status: tarnv1.Status(q.enum("status", statuses)),
		}
		wanted := q.pairs("metadata")
		progress := field[snapshot]{name: "progress", of: func(_ *call, s snapshot) any { return s.GetStatus() == tarnv1.Status_STATUS_AVAILABLE }}
		less, err := snapshotDetail.with(progress).order(c)
		if err != nil || q.err != nil {
			return reply{}, cmp.Or(err, q.err)
		}
		l := listing[snapshot]{
			less: less,
			keep: func(s snapshot) bool {
				return !q.none && q.ownedBy(s.GetProjectId(), s.GetUserId()) && q.is("description", s.GetDescription()) &&
					strings.Contains(s.GetName(), q.text("name~")) && strings.Contains(s.GetDescription(), q.text("description~")) &&
					q.is("size", strconv.FormatInt(s.GetSizeGib(), 10)) && contains(s.GetMetadata(), wanted)
			},
			next: func(limit int32, token string) ([]snapshot, string, int32, error) {
				req.Limit, req.PageToken = limit, token
				page, err := c.api.snapshots.ListSnapshots(ctx, req)
				return page.GetSnapshots(), page.GetNextPageToken(), page.GetTotal(), err
			},
		}
		if c.wantsNewest("share_id", "name", "status") && !q.none {
			l.newest = func(limit int32) ([]snapshot, int32, error) {
				first := proto.CloneOf(req)
				first.Limit, first.NewestFirst = limit, true
				page, err := c.api.snapshots.ListSnapshots(ctx, first)
				return page.GetSnapshots(), page.GetTotal(), err
			}
		}
		return v.list(c, "snapshots", "share_snapshots_links", l)
	}
}

func showSnapshot(ctx context.Context, c *call) (reply, error) {
	s, err := c.api.snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "snapshot", snapshotDetail, s, err)
}

func createSnapshot(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("snapshot")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.CreateSnapshotRequest{
		ShareId: o.requiredText("share_id"), Name: o.text("name", "display_name"), Description: o.text("description", "display_description"),
	}
	if c.version >= 73 {
		req.Metadata = o.pairs("metadata")
	}
	if o.err != nil {
		return reply{}, o.err
	}
	s, err := c.api.snapshots.CreateSnapshot(ctx, req)
	// Manila answers 422 for a share without snapshot support.
	if of := shareAfterError(ctx, c, req.GetShareId(), err); of != nil && !of.GetSnapshotSupport() {
		c.refused = http.StatusUnprocessableEntity
	}
	return replyOne(c, http.StatusAccepted, "snapshot", snapshotDetail, s, err)
}

func updateSnapshot(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("snapshot")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.UpdateSnapshotRequest{Id: c.vars[0], Name: o.nullableText("display_name", "name"), Description: o.nullableText("display_description", "description")}
	if o.err != nil {
		return reply{}, o.err
	}
	if req.Name == nil && req.Description == nil {
		return showSnapshot(ctx, c)
	}
	s, err := c.api.snapshots.UpdateSnapshot(ctx, req)
	return replyOne(c, http.StatusOK, "snapshot", snapshotDetail, s, err)
}

func deleteSnapshot(ctx context.Context, c *call, force bool) (reply, error) {
	_, err := c.api.snapshots.DeleteSnapshot(ctx, &tarnv1.DeleteSnapshotRequest{Id: c.vars[0], Force: force})
	return accepted(err)
}

func resetSnapshotStatus(ctx context.Context, c *call, o *object) (reply, error) {
	status, err := o.status()
	if err != nil {
		return reply{}, err
	}
	_, err = c.api.snapshots.ResetSnapshotStatus(ctx, &tarnv1.ResetStatusRequest{Id: c.vars[0], Status: status})
	return accepted(err)
}

func manageSnapshot(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("snapshot")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.ManageSnapshotRequest{
		ShareId: o.requiredText("share_id"), ProviderLocation: o.requiredText("provider_location"),
		Name: o.text("name", "display_name"), Description: o.text("description", "display_description"),
	}
	if o.err != nil {
		return reply{}, o.err
	}
	c.refused = http.StatusConflict
	s, err := c.api.snapshots.ManageSnapshot(ctx, req)
	return replyOne(c, http.StatusAccepted, "snapshot", snapshotDetail, s, err)
}

func unmanageSnapshot(ctx context.Context, c *call, _ *object) (reply, error) {
	c.refused = http.StatusConflict
	_, err := c.api.snapshots.UnmanageSnapshot(ctx, &tarnv1.UnmanageSnapshotRequest{Id: c.vars[0]})
	return accepted(err)
}

// emptyOfSnapshot returns a handler that answers with an empty list under key if the snapshot exists.
// tarn does not export snapshots separately.
func emptyOfSnapshot(key string) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		_, err := c.api.snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
		return replyMany[export](c, key, nil, nil, err)
	}
}

func snapshotAccess(ctx context.Context, c *call, _ *object) (reply, error) {
	_, err := c.api.snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return reply{}, cmp.Or(err, refuse(http.StatusBadRequest, "The share has no mount_snapshot_support: create a share from the snapshot instead."))
}

var snapshotMetadata = metadataByUpdate(
	func(ctx context.Context, c *call) (map[string]string, error) {
		s, err := c.api.snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
		return s.GetMetadata(), err
	},
	func(ctx context.Context, c *call, change *tarnv1.MetadataChange) (map[string]string, error) {
		s, err := c.api.snapshots.UpdateSnapshot(ctx, &tarnv1.UpdateSnapshotRequest{Id: c.vars[0], Metadata: change})
		return s.GetMetadata(), err
	},
)

func contains(have, want map[string]string) bool {
	for k, v := range want {
		if have[k] != v {
			return false
		}
	}
	return true
}
