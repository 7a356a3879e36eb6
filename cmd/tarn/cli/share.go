package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareCmd struct {
	Create          shareCreate          `cmd:"" help:"Create a share: empty, from a snapshot, or from the past of another share."`
	List            shareList            `cmd:"" help:"List shares."`
	Show            shareShow            `cmd:"" help:"Show one share."`
	Extend          shareExtend          `cmd:"" help:"Make a share larger."`
	Shrink          shareShrink          `cmd:"" help:"Make a share smaller, where its data fit."`
	Set             shareSet             `cmd:"" help:"Change name, description, visibility, metadata, or what the share is promised."`
	Unset           shareUnset           `cmd:"" help:"Remove metadata."`
	Delete          shareDelete          `cmd:"" help:"Delete shares, for good or softly."`
	Restore         shareRestore         `cmd:"" help:"Bring softly deleted shares back."`
	Revert          shareRevert          `cmd:"" help:"Take a share back to a time, or to its latest snapshot."`
	History         shareHistory         `cmd:"" help:"List the past states of a share."`
	Retention       shareRetention       `cmd:"" help:"Which replication snapshots stay on each replica, and why."`
	Manage          shareManage          `cmd:"" help:"Take over a dataset that is there, with its snapshots; operators only."`
	Unmanage        shareUnmanage        `cmd:"" help:"Give a share's dataset back; operators only."`
	AcknowledgeLoss shareAcknowledgeLoss `cmd:"" help:"Say that you have seen what a forced promotion lost."`
	ResetState      shareResetState      `cmd:"" help:"Set the status by hand; operators only."`
	ExportLocation  shareExportLocation  `cmd:"" help:"Where clients mount a share."`
}

var shareView = view[*tarnv1.Share]{
	id: (*tarnv1.Share).GetId,
	list: []column[*tarnv1.Share]{
		{"ID", (*tarnv1.Share).GetId},
		{"NAME", short((*tarnv1.Share).GetName)},
		{"SIZE", func(s *tarnv1.Share) string { return fmt.Sprintf("%d GiB", s.GetSizeGib()) }},
		{"STATUS", func(s *tarnv1.Share) string { return enumText(s.GetStatus()) }},
		{"TYPE", short((*tarnv1.Share).GetShareTypeName)},
		{"REPLICATION", func(s *tarnv1.Share) string { return enumText(s.GetReplicationType()) }},
		{"ZONE", (*tarnv1.Share).GetAvailabilityZone},
		{"HOST", (*tarnv1.Share).GetHost},
		{"SERVED", func(s *tarnv1.Share) string { return servedWord(s.GetServing()) }},
	},
	detail: []column[*tarnv1.Share]{
		{"ID", (*tarnv1.Share).GetId},
		{"Name", (*tarnv1.Share).GetName},
		{"Description", (*tarnv1.Share).GetDescription},
		{"Project", (*tarnv1.Share).GetProjectId},
		{"Status", func(s *tarnv1.Share) string { return enumText(s.GetStatus()) }},
		{"Served", servedText},
		{"Deleted softly", deletedText},
		{"Size", shareSizeText},
		{"Protocol", (*tarnv1.Share).GetShareProto},
		{"Share type", (*tarnv1.Share).GetShareTypeName},
		{"Replication", func(s *tarnv1.Share) string { return enumText(s.GetReplicationType()) }},
		{"RPO", func(s *tarnv1.Share) string { return durationText(s.GetRpo()) }},
		{"Extra specs", specsText},
		{"Zone", (*tarnv1.Share).GetAvailabilityZone},
		{"Host", (*tarnv1.Share).GetHost},
		{"Has replicas", func(s *tarnv1.Share) string { return boolText(s.GetHasReplicas()) }},
		{"History", historiesText},
		{"Access rules", func(s *tarnv1.Share) string { return enumText(s.GetAccessRulesStatus()) }},
		{"Share network", (*tarnv1.Share).GetShareNetworkId},
		{"Service address", func(s *tarnv1.Share) string { return s.GetServiceAddress().GetAddress() }},
		{"Export locations", func(s *tarnv1.Share) string { return locationsText(s.GetExportLocations()) }},
		{"Mount with", func(s *tarnv1.Share) string { return mountsText(s.GetExportLocations()) }},
		{"From snapshot", (*tarnv1.Share).GetSnapshotId},
		{"From share", originText},
		{"Metadata", func(s *tarnv1.Share) string { return mapText(s.GetMetadata()) }},
		{"Public", func(s *tarnv1.Share) string { return boolText(s.GetIsPublic()) }},
		{"May write", writerText},
		{"Epoch", func(s *tarnv1.Share) string { return fmt.Sprint(s.GetFencing().GetEpoch()) }},
		{"By proof", proofText},
		{"Promotion", promotionText},
		{"Lost", lossesText},
		{"Created", func(s *tarnv1.Share) string { return stampText(s.GetCreatedAt()) }},
	},
}

func shareSizeText(s *tarnv1.Share) string {
	if s.GetPendingSizeGib() != 0 {
		return fmt.Sprintf("%d GiB, becoming %d GiB", s.GetSizeGib(), s.GetPendingSizeGib())
	}
	return fmt.Sprintf("%d GiB", s.GetSizeGib())
}

type shareCreate struct {
	waitFlags
	clientSpecs
	nameFlag
	Name             string   `arg:"" optional:"" help:"Name; need not be unique."`
	Size             *gib     `help:"Size, as in 10 (GiB), 500G or 2T; with --snapshot at least the snapshot's. Required without --from." placeholder:"GIB"`
	Type             string   `aliases:"share-type,share_type" help:"Share type; the default type if left out." placeholder:"TYPE"`
	Protocol         string   `help:"Share protocol." default:"NFS"`
	Description      string   `help:"Free text."`
	AvailabilityZone string   `name:"availability-zone" aliases:"zone,az" help:"Where the first replica goes; --zone for short." placeholder:"ZONE"`
	Snapshot         string   `aliases:"snapshot-id" help:"Start from this snapshot."`
	From             string   `and:"past" help:"Start as a clone of this share's state at --at; type and size default to its own." placeholder:"SHARE"`
	At               moment   `and:"past" help:"With --from: RFC 3339, '2026-12-26 14:00' in local time, or '3h ago'." placeholder:"TIME"`
	Property         []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata; repeatable."`
	Public           bool     `help:"Readable by every project."`
	Spec             []string `short:"e" aliases:"extra-spec" sep:"none" placeholder:"KEY=VALUE" help:"Extra spec for this share alone, in place of its type's; repeatable."`
	ShareNetwork     string   `help:"Name or id; for a type with driver_handles_share_servers=true." placeholder:"NETWORK"`
	OnlyHost         string   `help:"This host, or HOST#POOL; operators only."`
	ID               string   `name:"id" key:"" help:"Idempotency key, a UUID; minted if left out."`
}

// Validate is called by the parser.
func (c *shareCreate) Validate() error {
	if c.Size == nil && c.From == "" {
		return errors.New("missing flags: --size=GIB")
	}
	return nil
}

func (c *shareCreate) request(ctx context.Context, a *app) (*tarnv1.CreateShareRequest, error) {
	metadata, err := pairs("--property", c.Property)
	if err != nil {
		return nil, err
	}
	if c.Name, err = c.either(c.Name); err != nil {
		return nil, err
	}
	req := &tarnv1.CreateShareRequest{
		Id: c.ID, Name: c.Name, Description: c.Description, SizeGib: int64(*cmp.Or(c.Size, new(gib))), ShareProto: c.Protocol, ShareType: c.Type,
		AvailabilityZone: c.AvailabilityZone, Metadata: metadata, IsPublic: c.Public, OnlyHost: c.OnlyHost, ShareNetwork: c.ShareNetwork,
		At: c.At.Timestamp,
	}
	if req.FromShareId, err = optional(ctx, c.From, a.share); err != nil {
		return nil, err
	}
	if req.ExtraSpecs, err = c.with(c.Spec); err != nil {
		return nil, err
	}
	req.SnapshotId, err = optional(ctx, c.Snapshot, a.snapshot)
	return req, err
}

func (c *shareCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	s, err := api.Shares.CreateShare(ctx, req)
	if err != nil {
		return err
	}
	a.tellState(c.At, s.GetOrigin().GetTakenAt())
	if c.Wait {
		a.goesOn("the share is made all the same", "`tarn share delete "+s.GetId()+"` takes it back")
		if s, err = awaitAvailable(ctx, a, c.waitFlags, "share "+cmp.Or(s.GetName(), s.GetId()), s.GetId(), api.Shares.GetShare); err != nil {
			return err
		}
	}
	return shareView.printOne(a, a.stdout, s)
}

// awaitAvailable waits for status available.
func awaitAvailable[T interface{ GetStatus() tarnv1.Status }](ctx context.Context, a *app, flags waitFlags, what, id string, get func(context.Context, *tarnv1.GetRequest) (T, error)) (record T, err error) {
	err = a.await(ctx, flags, what, func(ctx context.Context) (progress, error) {
		if record, err = get(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return progress{}, err
		}
		p, err := statusProgress(record.GetStatus())
		if s, _ := any(record).(*tarnv1.Share); s.GetServing().GetCause() == tarnv1.ServingCause_SERVING_CAUSE_ERROR {
			p.text += ": " + printable(s.GetServing().GetReason())
		}
		return p, err
	})
	return record, err
}

type shareList struct {
	pageFlags
	watchFlags
	Name             string   `help:"Exact name."`
	NameContains     string   `help:"Part of the name."`
	Status           string   `help:"Status, as printed."`
	Type             string   `aliases:"share-type,share_type" help:"Share type."`
	Snapshot         string   `aliases:"snapshot-id" help:"Created from this snapshot."`
	AvailabilityZone string   `name:"availability-zone" aliases:"zone,az" help:"Zone of the active replica."`
	Host             string   `help:"Host; operators only."`
	Property         []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata that must match; repeatable."`
	Public           bool     `help:"Also the public shares of other projects."`
	Deleted          bool     `help:"Only softly deleted shares, which are left out otherwise."`
	Sort             string   `help:"created_at, name or size_gib; - before it sorts down." placeholder:"KEY"`
}

func (c *shareList) request(ctx context.Context, a *app) (*tarnv1.ListSharesRequest, error) {
	metadata, err := pairs("--property", c.Property)
	if err != nil {
		return nil, err
	}
	status, err := parseEnum[tarnv1.Status]("--status", c.Status)
	if err != nil {
		return nil, err
	}
	req := &tarnv1.ListSharesRequest{
		Consistency: c.consistency(), AllProjects: c.All, Name: c.Name, NameContains: c.NameContains, Status: status,
		AvailabilityZone: c.AvailabilityZone, Host: c.Host, Metadata: metadata, Sort: c.Sort,
		IsSoftDeleted: c.Deleted, WithPublic: c.Public,
	}
	if req.ShareTypeId, err = optional(ctx, c.Type, a.shareType); err != nil {
		return nil, err
	}
	req.SnapshotId, err = optional(ctx, c.Snapshot, a.snapshot)
	return req, err
}

func (c *shareList) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	return shareView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.Share, string, error) {
		req.Limit, req.PageToken = limit, token
		p, err := api.Shares.ListShares(ctx, req)
		return p.GetShares(), p.GetNextPageToken(), err
	})
}

type shareShow struct {
	watchFlags
	Share string `arg:"" help:"Name or id."`
}

func (c *shareShow) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.shareID(ctx, c.Share)
	if err != nil {
		return err
	}
	return shareView.watchOne(ctx, a, c.watchFlags, id, api.Shares.GetShare)
}
