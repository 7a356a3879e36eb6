package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareCmd struct {
	Create          shareCreate          `cmd:"" help:"Create a share: empty, from a snapshot, or from a past state of another share."`
	List            shareList            `cmd:"" help:"List shares."`
	Show            shareShow            `cmd:"" help:"Show one share."`
	Extend          shareExtend          `cmd:"" help:"Make a share larger."`
	Shrink          shareShrink          `cmd:"" help:"Make a share smaller, if its data fit into the new size."`
	Set             shareSet             `cmd:"" help:"Change a share's name, description, visibility, metadata or extra specs."`
	Unset           shareUnset           `cmd:"" help:"Remove metadata keys."`
	Delete          shareDelete          `cmd:"" help:"Delete shares permanently, or recoverably with --soft. A dataset in place is given back."`
	Restore         shareRestore         `cmd:"" help:"Restore shares that were deleted with --soft."`
	Revert          shareRevert          `cmd:"" help:"Revert a share to a past time, or to its latest snapshot."`
	History         shareHistory         `cmd:"" help:"The same as tarn history."`
	Retention       shareRetention       `cmd:"" help:"Show which replication snapshots each replica keeps, and why."`
	Manage          shareManage          `cmd:"" help:"Adopt an existing dataset as a share, with its snapshots; operators only."`
	Unmanage        shareUnmanage        `cmd:"" help:"Remove a share from tarn and keep its dataset; operators only."`
	AcknowledgeLoss shareAcknowledgeLoss `cmd:"" help:"Acknowledge the data loss of a forced promotion."`
	ResetState      shareResetState      `cmd:"" help:"Overwrite the status manually; operators only."`
	ExportLocation  shareExportLocation  `cmd:"" help:"Paths at which clients mount a share."`
}

var shareView = view[*tarnv1.Share]{
	id:  (*tarnv1.Share).GetId,
	key: []string{"NAME"}, shared: true,
	adapt: mirrorRows,
	list: []column[*tarnv1.Share]{
		{"ID", (*tarnv1.Share).GetId},
		{"NAME", truncated((*tarnv1.Share).GetName)},
		{"SIZE", func(s *tarnv1.Share) string { return fmt.Sprintf("%d GiB", s.GetSizeGib()) }},
		{"STATUS", func(s *tarnv1.Share) string { return enumText(s.GetStatus()) }},
		{"TYPE", truncated((*tarnv1.Share).GetShareTypeName)},
		{"REPLICATION", func(s *tarnv1.Share) string { return enumText(s.GetReplicationType()) }},
		{"ZONE", (*tarnv1.Share).GetAvailabilityZone},
		{"HOST", (*tarnv1.Share).GetHost},
		{"SERVED", func(s *tarnv1.Share) string { return display.ServedWord(s.GetServing()) }},
	},
	detail: []column[*tarnv1.Share]{
		{"ID", (*tarnv1.Share).GetId},
		{"Name", (*tarnv1.Share).GetName},
		{"Description", (*tarnv1.Share).GetDescription},
		{"Project", (*tarnv1.Share).GetProjectId},
		{"Status", func(s *tarnv1.Share) string { return enumText(s.GetStatus()) }},
		{"Served", sentence(display.Served)},
		{"Deleted softly", sentence(deletedText)},
		{"Size", shareSizeText},
		{"Protocol", (*tarnv1.Share).GetShareProto},
		{"Share type", (*tarnv1.Share).GetShareTypeName},
		{"Replication", func(s *tarnv1.Share) string { return enumText(s.GetReplicationType()) }},
		{"RPO", func(s *tarnv1.Share) string { return durationText(s.GetRpo()) }},
		{"Extra specs", specsText},
		{"Zone", (*tarnv1.Share).GetAvailabilityZone},
		{"Host", (*tarnv1.Share).GetHost},
		{"Path", (*tarnv1.Share).GetPath},
		{"Has replicas", func(s *tarnv1.Share) string { return boolText(s.GetHasReplicas()) }},
		{"History", historiesText},
		{"Last found equal", foundEqualText},
		{"Key", missingKeysText},
		{"Access rules", func(s *tarnv1.Share) string { return enumText(s.GetAccessRulesStatus()) }},
		{"Share network", (*tarnv1.Share).GetShareNetworkId},
		{"Service address", func(s *tarnv1.Share) string { return s.GetServiceAddress().GetAddress() }},
		{"Export locations", func(s *tarnv1.Share) string { return locationsText(s.GetExportLocations()) }},
		{"Mount with", func(s *tarnv1.Share) string { return mountsText(s.GetExportLocations()) }},
		{"From snapshot", (*tarnv1.Share).GetSnapshotId},
		{"From share", originText},
		{"Metadata", func(s *tarnv1.Share) string { return mapText(s.GetMetadata()) }},
		{"Public", func(s *tarnv1.Share) string { return boolText(s.GetIsPublic()) }},
		{"May write", sentence(writerText)},
		{"By proof", sentence(proofText)},
		{"Promotion", sentence(promotionText)},
		{"Lost", sentence(lossesText)},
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
	command.YesFlag
	waitFlags
	clientSpecs
	nameFlag
	consistentFlag
	unencryptedFlag
	Name             string   `arg:"" optional:"" help:"Name of the share. It need not be unique."`
	Size             *gib     `help:"Size, such as 10 (GiB), 500G or 2T; with --snapshot, at least the snapshot's size. Required unless --from is given." placeholder:"GIB"`
	Type             string   `aliases:"share-type,share_type" help:"Share type. Without this flag, the default type is used." placeholder:"TYPE"`
	Protocol         string   `help:"Share protocol." default:"NFS"`
	Description      string   `help:"Description, as free text."`
	AvailabilityZone string   `name:"availability-zone" aliases:"zone,az" help:"Availability zone of the first replica; also --zone." placeholder:"ZONE"`
	Snapshot         string   `aliases:"snapshot-id" help:"Create the share from this snapshot."`
	From             string   `and:"past" help:"Create the share as a clone of this share's state at the time --at. Type and size default to those of the source." placeholder:"SHARE"`
	At               moment   `and:"past" help:"With --from: the time of the state, as ${times}." placeholder:"TIME"`
	Property         []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"Metadata to set; repeatable."`
	Public           bool     `help:"Make the share visible to every project."`
	Spec             []string `short:"e" aliases:"extra-spec" sep:"none" placeholder:"KEY=VALUE" help:"Extra spec that overrides the share type for this share; repeatable."`
	ShareNetwork     string   `help:"Name or id of the share network, for a type with driver_handles_share_servers=true." placeholder:"NETWORK"`
	OnlyHost         string   `name:"to" aliases:"only-host" help:"Place it on this host, given as HOST or HOST#POOL; operators only." placeholder:"HOST"`
	ID               string   `name:"id" key:"" help:"UUID that makes the request idempotent. Generated by default."`
}

// Validate is called by kong after parsing. It requires --size unless --from is given.
func (c *shareCreate) Validate() error {
	if c.Size == nil && c.From == "" {
		return errors.New("missing flags: --size=GIB")
	}
	return nil
}

func (c *shareCreate) request(ctx context.Context, a *app) (*tarnv1.CreateShareRequest, error) {
	metadata, err := parsePairs("--property", c.Property)
	if err != nil {
		return nil, err
	}
	if c.Name, err = c.resolveName(c.Name); err != nil {
		return nil, err
	}
	req := &tarnv1.CreateShareRequest{
		Id: c.ID, Name: c.Name, Description: c.Description, SizeGib: int64(*cmp.Or(c.Size, new(gib))), ShareProto: c.Protocol, ShareType: c.Type,
		AvailabilityZone: c.AvailabilityZone, Metadata: c.accepting(metadata), IsPublic: c.Public,
		OnlyHost: c.OnlyHost, ShareNetwork: c.ShareNetwork,
	}
	if req.FromShareId, err = optionalID(ctx, c.From, a.share); err != nil {
		return nil, err
	}
	if err := c.At.lookUp(ctx, a, req.GetFromShareId()); err != nil {
		return nil, err
	}
	req.At, req.Consistent = c.At.Timestamp, c.Consistent
	if req.ExtraSpecs, err = c.mergeSpecs(c.Spec); err != nil {
		return nil, err
	}
	req.SnapshotId, err = optionalID(ctx, c.Snapshot, a.snapshot)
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
	defer a.warnOfNewKey(ctx, s) // also if the wait fails
	if s.GetTree() == nil {
		a.reportChosenState(c.At, s.GetOrigin().GetTakenAt())
	} else if err := a.reportMemberStates(ctx, s, func(m *tarnv1.Share) (*timestamppb.Timestamp, bool) { return m.GetOrigin().GetTakenAt(), true }); err != nil {
		return err
	} else if err := a.reportUncloned(ctx, s); err != nil {
		return err
	}
	if c.Wait {
		a.SetPending("the share is made all the same", "`tarn share delete "+s.GetId()+"` takes it back")
		if s, err = awaitAvailable(ctx, a, c.waitFlags, "share "+cmp.Or(s.GetName(), s.GetId()), s.GetId(), api.Shares.GetShare); err != nil {
			return err
		}
		if err := a.awaitMembers(ctx, c.waitFlags, s.GetId()); err != nil {
			return err
		}
	}
	err = shareView.printDone(a, s, "share "+nameOf(s)+doneText(isAvailable(s), "created"), "Size", "Host", "Mount with")
	a.advise("`tarn access allow %s ADDRESS` lets NFS clients in", s.GetId())
	return err
}

// awaitAvailable polls a record until its status is available, and returns it. An error status ends
// the wait with an error.
func awaitAvailable[T interface{ GetStatus() tarnv1.Status }](ctx context.Context, a *app, flags waitFlags, what, id string, get func(context.Context, *tarnv1.GetRequest) (T, error)) (record T, err error) {
	err = a.await(ctx, flags, what, func(ctx context.Context) (progress, error) {
		if record, err = get(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return progress{}, err
		}
		p, err := statusProgress(record.GetStatus())
		if s, _ := any(record).(*tarnv1.Share); s.GetServing().GetCause() == tarnv1.ServingCause_SERVING_CAUSE_ERROR {
			p.text += ": " + command.Printable(s.GetServing().GetReason())
		}
		return p, err
	})
	return record, err
}

type shareList struct {
	pageFlags
	watchFlags
	Name             string   `help:"List only those with exactly this name."`
	NameContains     string   `help:"List only shares whose name contains this text."`
	Status           string   `help:"List only this status, such as available."`
	Type             string   `aliases:"share-type,share_type" help:"List only shares of this share type."`
	Snapshot         string   `aliases:"snapshot-id" help:"List only shares that were created from this snapshot."`
	AvailabilityZone string   `name:"availability-zone" aliases:"zone,az" help:"List only shares whose active replica is in this zone."`
	Host             string   `help:"List only shares on this host; operators only."`
	Property         []string `aliases:"metadata" sep:"none" placeholder:"KEY=VALUE" help:"List only shares with this metadata; repeatable."`
	Public           bool     `help:"Include the public shares of other projects."`
	Deleted          bool     `help:"List only soft-deleted shares, which are otherwise hidden."`
	Sort             string   `help:"Sort by created_at, name, size_gib, or condition (the worst first). A leading - reverses the order." placeholder:"KEY"`
}

func (c *shareList) request(ctx context.Context, a *app) (*tarnv1.ListSharesRequest, error) {
	metadata, err := parsePairs("--property", c.Property)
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
	if req.ShareTypeId, err = optionalID(ctx, c.Type, a.shareType); err != nil {
		return nil, err
	}
	req.SnapshotId, err = optionalID(ctx, c.Snapshot, a.snapshot)
	return req, err
}

func (c *shareList) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	req.Limit = c.pageSize()
	fetch := paged(c.pageFlags, api.Shares.ListShares, req, (*tarnv1.ListSharesResponse).GetShares)
	return shareView.watchList(ctx, a, c.watchFlags, fetch)
}

type shareShow struct {
	watchFlags
	Share string `arg:"" help:"Name, id, dataset or path of the share."`
}

func (c *shareShow) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.shareID(ctx, c.Share)
	if err != nil {
		return err
	}
	var shown *tarnv1.Share
	err = shareView.watchOne(ctx, a, c.watchFlags, id, func(ctx context.Context, req *tarnv1.GetRequest) (_ *tarnv1.Share, err error) {
		shown, err = api.Shares.GetShare(ctx, req)
		return shown, err
	})
	if err == nil && a.ForPeople() {
		a.printUncopied(ctx, a.stdout, shown, anyHost)
	}
	return err
}

// printUncopied names the datasets that the copies of a share do not get, and the copies that lack its older history.
func (a *app) printUncopied(ctx context.Context, w io.Writer, s *tarnv1.Share, to string) {
	owner, _ := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()}) // the share is shown all the same
	a.printLeftOut(ctx, w, "", owner.GetObserved().GetLeftOut(), to)
	oldest := owner.GetObserved().GetHistory().GetSince()
	for _, h := range s.GetHistories() {
		if since := h.GetExtent().GetSince(); oldest != nil && since.AsTime().Sub(oldest.AsTime()) > time.Hour { // hosts prune at different times
			fmt.Fprintf(w, "not copied to %s: the states from %s until %s; `tarn replica create %s --keep POLICY` makes a copy with a longer history\n",
				placeOf(h.GetHost(), h.GetAvailabilityZone()), stampText(oldest), stampText(since), s.GetId())
		}
	}
}
