package cli

import (
	"cmp"
	"context"
	"fmt"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type snapshotCmd struct {
	Create     snapshotCreate     `cmd:"" help:"Take a snapshot; it travels to every replica."`
	List       snapshotList       `cmd:"" help:"List snapshots."`
	Show       snapshotShow       `cmd:"" help:"Show one snapshot."`
	Set        snapshotSet        `cmd:"" help:"Change name, description or metadata."`
	Unset      snapshotUnset      `cmd:"" help:"Remove metadata."`
	Delete     snapshotDelete     `cmd:"" help:"Delete snapshots."`
	Manage     snapshotManage     `cmd:"" help:"Take over a snapshot that the share's dataset has; operators only."`
	Unmanage   snapshotUnmanage   `cmd:"" help:"Give a snapshot its former name back; operators only."`
	ResetState snapshotResetState `cmd:"" help:"Set the status by hand; operators only."`
	Instance   instanceCmd        `cmd:"" help:"A snapshot on one replica."`
}

var snapshotView = view[*tarnv1.Snapshot]{
	id: (*tarnv1.Snapshot).GetId,
	list: []column[*tarnv1.Snapshot]{
		{"ID", (*tarnv1.Snapshot).GetId},
		{"NAME", short((*tarnv1.Snapshot).GetName)},
		{"SHARE", (*tarnv1.Snapshot).GetShareId},
		{"STATUS", func(s *tarnv1.Snapshot) string { return enumText(s.GetStatus()) }},
		{"SIZE", func(s *tarnv1.Snapshot) string { return fmt.Sprintf("%d GiB", s.GetSizeGib()) }},
		{"TAKEN", func(s *tarnv1.Snapshot) string { return stampText(s.GetTakenAt()) }},
	},
	detail: []column[*tarnv1.Snapshot]{
		{"ID", (*tarnv1.Snapshot).GetId},
		{"Name", (*tarnv1.Snapshot).GetName},
		{"Description", (*tarnv1.Snapshot).GetDescription},
		{"Share", (*tarnv1.Snapshot).GetShareId},
		{"Status", func(s *tarnv1.Snapshot) string { return enumText(s.GetStatus()) }},
		{"Size", func(s *tarnv1.Snapshot) string { return fmt.Sprintf("%d GiB", s.GetSizeGib()) }},
		{"GUID", func(s *tarnv1.Snapshot) string { return guidText(s.GetGuid()) }},
		{"Managed from", (*tarnv1.Snapshot).GetManagedFrom},
		{"Taken", func(s *tarnv1.Snapshot) string { return stampText(s.GetTakenAt()) }},
		{"Metadata", func(s *tarnv1.Snapshot) string { return mapText(s.GetMetadata()) }},
		{"Created", func(s *tarnv1.Snapshot) string { return stampText(s.GetCreatedAt()) }},
	},
}

type snapshotCreate struct {
	waitFlags
	nameFlag
	Share       string   `arg:"" help:"Name or id."`
	Name        string   `arg:"" optional:"" help:"Name of the snapshot."`
	At          moment   `help:"Keep the state of this time instead of the present one: RFC 3339, '2026-12-26 14:00' or '3h ago'." placeholder:"TIME"`
	Description string   `help:"Free text."`
	Property    []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata; repeatable."`
	ID          string   `name:"id" key:"" help:"Idempotency key, a UUID; minted if left out."`
}

func (c *snapshotCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	metadata, err := pairs("--property", c.Property)
	if err != nil {
		return err
	}
	if c.Name, err = c.either(c.Name); err != nil {
		return err
	}
	shareID, err := a.shareID(ctx, c.Share)
	if err != nil {
		return err
	}
	s, err := api.Snapshots.CreateSnapshot(ctx, &tarnv1.CreateSnapshotRequest{
		Id: c.ID, ShareId: shareID, Name: c.Name, Description: c.Description, Metadata: metadata, At: c.At.Timestamp,
	})
	if err != nil {
		return err
	}
	a.tellState(c.At, s.GetTakenAt())
	if c.Wait {
		a.goesOn("the snapshot is taken all the same", "`tarn snapshot delete "+s.GetId()+"` removes it")
		a.held = heldUp{share: shareID, by: active}
		if s, err = awaitAvailable(ctx, a, c.waitFlags, "snapshot "+cmp.Or(s.GetName(), s.GetId()), s.GetId(), api.Snapshots.GetSnapshot); err != nil {
			return err
		}
	}
	return snapshotView.printOne(a, a.stdout, s)
}

type snapshotList struct {
	pageFlags
	watchFlags
	Share  string `aliases:"share-id" help:"Only of this share."`
	Name   string `help:"Exact name."`
	Status string `help:"Status, as printed."`
}

func (c *snapshotList) request(ctx context.Context, a *app) (*tarnv1.ListSnapshotsRequest, error) {
	status, err := parseEnum[tarnv1.Status]("--status", c.Status)
	if err != nil {
		return nil, err
	}
	req := &tarnv1.ListSnapshotsRequest{Consistency: c.consistency(), AllProjects: c.All, Name: c.Name, Status: status}
	req.ShareId, err = optional(ctx, c.Share, a.share)
	return req, err
}

func (c *snapshotList) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	return snapshotView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.Snapshot, string, error) {
		req.Limit, req.PageToken = limit, token
		p, err := api.Snapshots.ListSnapshots(ctx, req)
		return p.GetSnapshots(), p.GetNextPageToken(), err
	})
}

type snapshotShow struct {
	watchFlags
	Snapshot string `arg:"" help:"Name or id."`
}

func (c *snapshotShow) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.snapshotID(ctx, c.Snapshot)
	if err != nil {
		return err
	}
	return snapshotView.watchOne(ctx, a, c.watchFlags, id, api.Snapshots.GetSnapshot)
}

type snapshotSet struct {
	Snapshot    string  `arg:"" help:"Name or id."`
	Name        *string `help:"New name."`
	Description *string `empty:"" help:"New description; an empty one takes it away."`
	propertyFlags
}

func (c *snapshotSet) Run(ctx context.Context, a *app, api *client.Client) error {
	metadata, err := c.change()
	if err != nil {
		return err
	}
	if c.Name == nil && c.Description == nil && metadata == nil {
		return usage("nothing to set").next("give --name, --description or --property")
	}
	id, err := a.snapshotID(ctx, c.Snapshot)
	if err != nil {
		return err
	}
	s, err := api.Snapshots.UpdateSnapshot(ctx, &tarnv1.UpdateSnapshotRequest{Id: id, Name: c.Name, Description: c.Description, Metadata: metadata})
	return snapshotView.answer(a, s, err)
}

type snapshotUnset struct {
	Snapshot string   `arg:"" help:"Name or id."`
	Keys     []string `arg:"" help:"Metadata keys to remove."`
}

func (c *snapshotUnset) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.snapshotID(ctx, c.Snapshot)
	if err != nil {
		return err
	}
	s, err := api.Snapshots.UpdateSnapshot(ctx, &tarnv1.UpdateSnapshotRequest{Id: id, Metadata: &tarnv1.MetadataChange{Unset: c.Keys}})
	return snapshotView.answer(a, s, err)
}

// propertyFlags change the metadata of a record.
type propertyFlags struct {
	Property []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata; repeatable."`
	Replace  bool     `help:"--property replaces all metadata instead of adding."`
}

// change is nil if there is none.
func (f propertyFlags) change() (*tarnv1.MetadataChange, error) {
	set, err := pairs("--property", f.Property)
	if err != nil || len(set) == 0 && !f.Replace {
		return nil, err
	}
	return &tarnv1.MetadataChange{Set: set, Replace: f.Replace}, nil
}

type snapshotDelete struct {
	waitFlags
	yesFlag
	Snapshots []string `arg:"" help:"Names or ids."`
	Force     bool     `help:"Do not wait for hosts; operators only."`
}

func (c *snapshotDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	snapshots, err := resolveAll(ctx, c.Snapshots, a.snapshot)
	if err != nil {
		return err
	}
	if err := a.confirmSnapshots(ctx, c.Yes, snapshots); err != nil {
		return err
	}
	return inTurn(a, snapshots, func(t target[*tarnv1.Snapshot]) error {
		id, ref := t.record.GetId(), t.ref
		a.held = heldUp{share: t.record.GetShareId(), hint: noWait}
		if _, err := api.Snapshots.DeleteSnapshot(ctx, &tarnv1.DeleteSnapshotRequest{Id: id, Force: c.Force}); err != nil {
			return err
		}
		err = a.awaitGone(ctx, c.waitFlags, "snapshot "+ref, func(ctx context.Context) (tarnv1.Status, error) {
			s, err := api.Snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: id})
			return s.GetStatus(), err
		})
		if err != nil {
			return err
		}
		a.printResult(id, "snapshot %s %s", ref, deletionText(c.Wait))
		return nil
	})
}

type snapshotResetState struct {
	Snapshot string `arg:"" help:"Name or id."`
	Status   string `arg:"" help:"New status, for example available or error."`
}

func (c *snapshotResetState) Run(ctx context.Context, a *app, api *client.Client) error {
	return snapshotView.resetStatus(ctx, a, c.Snapshot, c.Status, a.snapshotID, api.Snapshots.ResetSnapshotStatus)
}

var instanceView = view[*tarnv1.SnapshotInstance]{
	id: (*tarnv1.SnapshotInstance).GetId,
	list: []column[*tarnv1.SnapshotInstance]{
		{"ID", (*tarnv1.SnapshotInstance).GetId},
		{"SNAPSHOT", (*tarnv1.SnapshotInstance).GetSnapshotId},
		{"REPLICA", (*tarnv1.SnapshotInstance).GetReplicaId},
		{"STATUS", func(i *tarnv1.SnapshotInstance) string { return enumText(i.GetStatus()) }},
		{"PROGRESS", (*tarnv1.SnapshotInstance).GetProgress},
		{"LOCATION", (*tarnv1.SnapshotInstance).GetProviderLocation},
	},
}

type instanceCmd struct {
	List instanceList `cmd:"" help:"List snapshot instances."`
	Show instanceShow `cmd:"" help:"Show one snapshot instance."`
}

type instanceList struct {
	pageFlags
	watchFlags
	Snapshot string `aliases:"snapshot-id" help:"Only of this snapshot."`
	Share    string `aliases:"share-id" help:"Only of this share."`
}

func (c *instanceList) request(ctx context.Context, a *app) (req *tarnv1.ListSnapshotInstancesRequest, err error) {
	req = &tarnv1.ListSnapshotInstancesRequest{Consistency: c.consistency()}
	if req.SnapshotId, err = optional(ctx, c.Snapshot, a.snapshot); err != nil {
		return nil, err
	}
	req.ShareId, err = optional(ctx, c.Share, a.share)
	return req, err
}

func (c *instanceList) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	return instanceView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.SnapshotInstance, string, error) {
		req.Limit, req.PageToken = limit, token
		p, err := api.Snapshots.ListSnapshotInstances(ctx, req)
		return p.GetSnapshotInstances(), p.GetNextPageToken(), err
	})
}

type instanceShow struct {
	watchFlags
	Instance string `arg:"" help:"Id."`
}

func (c *instanceShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return instanceView.watchOne(ctx, a, c.watchFlags, c.Instance, api.Snapshots.GetSnapshotInstance)
}
