package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareTypeCmd struct {
	Create shareTypeCreate `cmd:"" help:"Create a share type, by default with a history of 30 days and reverts; operators only."`
	List   shareTypeList   `cmd:"" help:"List share types."`
	Show   shareTypeShow   `cmd:"" help:"Show one share type."`
	Set    shareTypeSet    `cmd:"" help:"Change a share type's extra specs, name, description or visibility; operators only."`
	Unset  shareTypeUnset  `cmd:"" help:"Remove extra specs; operators only."`
	Apply  shareTypeApply  `cmd:"" help:"Apply a type's current extra specs to its existing shares; operators only."`
	Delete shareTypeDelete `cmd:"" help:"Delete a share type that no share uses; operators only."`
	Access typeAccessCmd   `cmd:"" help:"Projects that may use a private share type; operators only."`
}

var shareTypeView = view[*tarnv1.ShareType]{
	id:  (*tarnv1.ShareType).GetId,
	key: []string{"NAME"},
	list: []column[*tarnv1.ShareType]{
		{"ID", (*tarnv1.ShareType).GetId},
		{"NAME", truncated((*tarnv1.ShareType).GetName)},
		{"REPLICATION", func(t *tarnv1.ShareType) string { return t.GetExtraSpecs()[extraspec.ReplicationTypeKey] }},
		{"RPO", func(t *tarnv1.ShareType) string { return t.GetExtraSpecs()[extraspec.RPOKey] }},
		{"PUBLIC", func(t *tarnv1.ShareType) string { return boolText(t.GetIsPublic()) }},
		{"DEFAULT", func(t *tarnv1.ShareType) string { return boolText(t.GetIsDefault()) }},
	},
	detail: []column[*tarnv1.ShareType]{
		{"ID", (*tarnv1.ShareType).GetId},
		{"Name", (*tarnv1.ShareType).GetName},
		{"Description", (*tarnv1.ShareType).GetDescription},
		{"Extra specs", func(t *tarnv1.ShareType) string { return mapText(t.GetExtraSpecs()) }},
		{"Public", func(t *tarnv1.ShareType) string { return boolText(t.GetIsPublic()) }},
		{"Default", func(t *tarnv1.ShareType) string { return boolText(t.GetIsDefault()) }},
		{"Created", func(t *tarnv1.ShareType) string { return stampText(t.GetCreatedAt()) }},
	},
}

type shareTypeCreate struct {
	Name            string   `arg:"" help:"Unique name."`
	Description     string   `help:"Description, as free text."`
	ReplicationType string   `help:"Short for --spec replication_type=VALUE: readable, dr or writable (experimental)."`
	Rpo             string   `help:"Recovery point objective: how far a copy may be behind. Short for --spec tarn:rpo=DURATION."`
	Snapshots       bool     `negatable:"" default:"true" help:"Set the extra specs snapshot_support and create_share_from_snapshot_support: both true, or both false with --no-snapshots. Encrypted types get no clones."`
	Spec            []string `short:"e" aliases:"extra-spec,extra-specs" sep:"none" placeholder:"KEY=VALUE" help:"Extra spec; repeatable. docs/reference/share-types.md lists them."`
	Dhss            bool     `name:"driver-handles-share-servers" help:"Set the extra spec driver_handles_share_servers to true. It is false by default."`
	Private         bool     `help:"Allow only projects that were given access to use the type."`
	Default         bool     `help:"Use this type for shares that are created without one."`
}

func (c *shareTypeCreate) specs(a *app) (map[string]string, error) {
	specs, err := parsePairs("--spec", c.Spec)
	if err != nil {
		return nil, err
	}
	short := map[string]string{
		extraspec.ServersKey: boolText(c.Dhss), extraspec.SnapshotsKey: boolText(c.Snapshots),
		// A clone cannot have a key of its own, so encrypted types do not offer clones.
		extraspec.FromSnapshotKey:    boolText(c.Snapshots && !extraspec.Encrypted(specs)),
		extraspec.ReplicationTypeKey: c.ReplicationType, extraspec.RPOKey: c.Rpo,
	}
	flags := map[string]string{
		extraspec.ServersKey: "driver-handles-share-servers", extraspec.SnapshotsKey: "snapshots",
		extraspec.ReplicationTypeKey: "replication-type", extraspec.RPOKey: "rpo",
	}
	for key, value := range short {
		own, given := specs[key]
		if given && a.given(flags[key]) && !strings.EqualFold(own, value) {
			a.Warn(fmt.Sprintf("%s is given by --spec and by --%s; that of --spec counts", key, flags[key]))
		}
		if !given && value != "" {
			specs[key] = value
		}
	}
	return extraspec.WithHistory(specs), checkTyped(specs)
}

func (c *shareTypeCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	specs, err := c.specs(a)
	if err != nil {
		return err
	}
	public := !c.Private
	t, err := api.ShareTypes.CreateShareType(ctx, &tarnv1.CreateShareTypeRequest{
		Name: c.Name, Description: c.Description, ExtraSpecs: specs, IsPublic: &public,
	})
	if err != nil {
		return err
	}
	if c.Default {
		t, err = api.ShareTypes.UpdateShareType(ctx, &tarnv1.UpdateShareTypeRequest{Id: t.GetId(), IsDefault: &c.Default})
		if err != nil {
			return err
		}
	}
	return shareTypeView.printDone(a, t, "share type "+c.Name+" is created", "Extra specs")
}

type shareTypeList struct {
	pageFlags
	watchFlags
	Name string `help:"List only those with exactly this name."`
}

func (c *shareTypeList) Run(ctx context.Context, a *app, api *client.Client) error {
	req := &tarnv1.ListShareTypesRequest{
		Limit: c.pageSize(), Consistency: c.consistency(), Name: c.Name,
	}
	fetch := paged(c.pageFlags, api.ShareTypes.ListShareTypes, req, (*tarnv1.ListShareTypesResponse).GetShareTypes)
	return shareTypeView.watchList(ctx, a, c.watchFlags, fetch)
}

func (f pageFlags) consistency() tarnv1.Consistency {
	if f.Stale {
		return tarnv1.Consistency_CONSISTENCY_STALE
	}
	return tarnv1.Consistency_CONSISTENCY_LINEARIZABLE
}

type shareTypeShow struct {
	watchFlags
	Type string `arg:"" help:"Name or id of the share type."`
}

func (c *shareTypeShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareTypeView.watchOne(ctx, a, c.watchFlags, c.Type, api.ShareTypes.GetShareType)
}

type shareTypeSet struct {
	Type        string   `arg:"" help:"Name or id of the share type."`
	ExtraSpecs  []string `arg:"" optional:"" name:"key=value" help:"Extra specs to set."`
	Spec        []string `short:"e" sep:"none" hidden:"" help:"Alternative to the key=value arguments."`
	Name        *string  `help:"New name."`
	Description *string  `empty:"" help:"New description. An empty value removes the description."`
	Public      *bool    `negatable:"" help:"Whether every project may use the type."`
	Default     *bool    `negatable:"" help:"Whether shares that are created without a type get this type."`
}

func (c *shareTypeSet) Run(ctx context.Context, a *app, api *client.Client) error {
	specs, err := parsePairs("extra spec", append(c.ExtraSpecs, c.Spec...))
	if err = cmp.Or(err, checkTyped(specs)); err != nil {
		return err
	}
	change := c.Name != nil || c.Description != nil || c.Public != nil || c.Default != nil
	if len(specs) == 0 && !change {
		return usage("nothing to set").next("give key=value or a flag; see tarn share-type set --help")
	}
	id, err := a.shareTypeID(ctx, c.Type)
	if err != nil {
		return err
	}
	var t *tarnv1.ShareType
	if len(specs) > 0 {
		if t, err = api.ShareTypes.SetExtraSpecs(ctx, &tarnv1.SetExtraSpecsRequest{Id: id, ExtraSpecs: specs}); err != nil {
			return err
		}
		a.printApplyHint(t)
	}
	if change {
		t, err = api.ShareTypes.UpdateShareType(ctx, &tarnv1.UpdateShareTypeRequest{
			Id: id, Name: c.Name, Description: c.Description, IsPublic: c.Public, IsDefault: c.Default,
		})
		if err != nil {
			return err
		}
	}
	return shareTypeView.printDone(a, t, "share type "+c.Type+" is changed", "Name", "Description", "Extra specs", "Public", "Default")
}

// printApplyHint tells the user that a changed type does not affect existing shares until `share-type
// apply`.
func (a *app) printApplyHint(t *tarnv1.ShareType) {
	if !a.Quiet {
		fmt.Fprintf(a.stderr, "shares that are there stay as they are: `tarn share-type apply %s --dry-run` says what would change\n", command.Printable(shellWord(t.GetName())))
	}
}

type shareTypeUnset struct {
	Type string   `arg:"" help:"Name or id of the share type."`
	Keys []string `arg:"" help:"Extra specs to remove."`
}

func (c *shareTypeUnset) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.shareTypeID(ctx, c.Type)
	if err != nil {
		return err
	}
	t, err := api.ShareTypes.UnsetExtraSpecs(ctx, &tarnv1.UnsetExtraSpecsRequest{Id: id, Keys: c.Keys})
	if err != nil {
		return err
	}
	a.printApplyHint(t)
	return shareTypeView.printDone(a, t, "share type "+c.Type+" is changed", "Extra specs")
}

type shareTypeDelete struct {
	Types []string `arg:"" help:"Names or ids of the share types."`
}

func (c *shareTypeDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	types, err := resolveAll(ctx, c.Types, a.shareType)
	if err != nil {
		return err
	}
	for _, t := range types {
		id, ref := t.record.GetId(), t.ref
		if _, err := api.ShareTypes.DeleteShareType(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return err
		}
		a.PrintResult(id, "share type %s deleted", ref)
	}
	return nil
}

type typeAccessCmd struct {
	Add    typeAccessAdd    `cmd:"" help:"Let a project use the type."`
	Remove typeAccessRemove `cmd:"" help:"Stop a project from using the type."`
}

type typeAccessArgs struct {
	Type      string `arg:"" help:"Name or id of the share type."`
	ProjectID string `arg:"" name:"project" help:"Project id."`
}

func (c *typeAccessArgs) request(ctx context.Context, a *app) (*tarnv1.ProjectAccessRequest, error) {
	id, err := a.shareTypeID(ctx, c.Type)
	return &tarnv1.ProjectAccessRequest{Id: id, ProjectId: c.ProjectID}, err
}

type typeAccessAdd struct{ typeAccessArgs }

func (c *typeAccessAdd) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	t, err := api.ShareTypes.AddProjectAccess(ctx, req)
	return shareTypeView.printChange(a, t, err, "project "+c.ProjectID+" may use share type "+c.Type)
}

type typeAccessRemove struct{ typeAccessArgs }

func (c *typeAccessRemove) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	t, err := api.ShareTypes.RemoveProjectAccess(ctx, req)
	return shareTypeView.printChange(a, t, err, "project "+c.ProjectID+" may no longer use share type "+c.Type)
}
