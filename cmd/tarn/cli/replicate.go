package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicateCmd struct {
	command.YesFlag
	Dataset   string        `arg:"" help:"Full name of the dataset, such as pool/dataset."`
	To        string        `required:"" help:"Host for the copy, as HOST or HOST#POOL. The pool defaults to the one with the source pool's name, else to the one with most free space." placeholder:"HOST"`
	From      string        `help:"Host that has the dataset. Defaults to this machine, or to the only other host." placeholder:"HOST"`
	Allow     []string      `help:"Address or prefix of NFS clients that may write; repeatable." placeholder:"PREFIX"`
	Copy      string        `help:"Existing copy on the target host, or none. By default it is found by its snapshots." placeholder:"DATASET"`
	Name      string        `help:"Name of the share. Defaults to the last component of the dataset's name."`
	Type      string        `help:"Share type. Defaults to a type with a readable copy that lags by at most a minute."`
	Keep      string        `help:"Retention policy, or none. Defaults to the type's policy, else to 15m:all,2h:5m,48h:1h,30d:1d." placeholder:"POLICY"`
	KeepCopy  string        `help:"Retention policy of the copy, if it differs from the share's." placeholder:"POLICY"`
	NoHistory bool          `help:"Send only the current files, without the dataset's existing snapshots."`
	DryRun    bool          `help:"Print the plan, and change nothing."`
	Timeout   time.Duration `help:"How long to wait for the copy." default:"24h"`

	// pool is the copy's pool, from --to or from choosePool.
	pool string
}

// These are the share types that setup and replicate create.
const (
	replicatedType = local.DefaultShareType
	unlimitedType  = "replicated-no-quota"
)

// defaultKeep is the retention policy of a share that replicate creates, unless --keep or the share
// type sets one.
const defaultKeep = "15m:all,2h:5m,48h:1h,30d:1d"

// ensureType returns the share type replicatedType or unlimitedType, and creates it if it does not
// exist.
func (a *app) ensureType(ctx context.Context, name string) (*tarnv1.ShareType, error) {
	if t, err := a.shareType(ctx, name); command.ExitCode(err) != exitNotFound {
		return t, err
	}
	specs, err := typeSpecs(name)
	if err != nil {
		return nil, err
	}
	return a.api.ShareTypes.CreateShareType(ctx, &tarnv1.CreateShareTypeRequest{Name: name, ExtraSpecs: specs})
}

func typeSpecs(name string) (map[string]string, error) {
	specs, err := (&shareTypeCreate{ReplicationType: "readable", Snapshots: true}).specs()
	if err == nil && name == unlimitedType {
		specs[extraspec.QuotaKey] = "none"
	}
	return specs, err
}

// Run adopts the dataset as a share and creates its copy. It can be repeated: if the dataset is
// already a share, it continues with that share.
func (c *replicateCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	if err := c.check(); err != nil {
		return err
	}
	from, to, err := c.hosts(ctx, api)
	if err != nil {
		return err
	}
	id, err := c.shareOf(ctx, a, from)
	if err == nil && id == "" {
		id, err = c.manage(ctx, a, from, to)
	}
	if err != nil || c.DryRun {
		return err
	}
	if err := c.serve(ctx, a, id); err != nil {
		return err
	}
	if err := c.copy(ctx, a, id, to); err != nil {
		return err
	}
	s, err := api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	return shareView.printAnswer(a, s, err)
}

// check validates the arguments up front, so that a mistake is not found only after the dataset has
// been adopted.
func (c *replicateCmd) check() error {
	c.Dataset = strings.TrimSuffix(c.Dataset, "/")
	if strings.HasPrefix(c.Dataset, "/") {
		return usage("%s is a path, not the name of a dataset", c.Dataset).next("`zfs list` has the names, as in tank/home")
	}
	for _, to := range c.Allow {
		prefix, err := netip.ParsePrefix(to)
		if _, single := netip.ParseAddr(to); single != nil && (err != nil || prefix != prefix.Masked()) {
			return usage("--allow %s is neither an address nor a prefix such as 192.0.2.0/24", to)
		}
	}
	return cmp.Or(checkKeep("--keep", c.Keep), checkKeep("--keep-copy", c.KeepCopy))
}

func (c *replicateCmd) hosts(ctx context.Context, api *client.Client) (from, to *tarnv1.Host, err error) {
	if to, c.pool, err = hostAndPool(ctx, api, c.To); err != nil {
		return nil, nil, err
	}
	c.To = to.GetName()
	c.From, _ = cutPool(c.From)
	all, err := api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	if err != nil {
		return nil, nil, err
	}
	own, _ := agent.LoadConfig(install.AgentFile) // fails if this machine is not a storage host
	others := slices.DeleteFunc(all.GetHosts(), func(h *tarnv1.Host) bool { return h.GetId() == to.GetId() })
	for _, h := range others {
		if name := cmp.Or(c.From, own.Name); name == h.GetName() || name == h.GetId() || name == "" && len(others) == 1 {
			return h, to, nil
		}
	}
	return nil, nil, usage("which host has %s? It has to be another one than %s", c.Dataset, to.GetName()).next("give --from with a name of `tarn host list`")
}

// shareOf returns the id of the share that was adopted from the dataset, or "" if there is none.
func (c *replicateCmd) shareOf(ctx context.Context, a *app, from *tarnv1.Host) (string, error) {
	replicas, err := a.replicasOn(ctx, from)
	for _, r := range replicas {
		if r.GetManagedFrom() == c.Dataset {
			fmt.Fprintf(a.stderr, "%s on %s has become share %s already\n", c.Dataset, from.GetName(), r.GetShareId())
			s, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: r.GetShareId()})
			if err == nil && !s.GetHasReplicas() && c.Copy == "" {
				err = usage("it has no copy yet").next("add --copy with the dataset that %s has of it, or --copy none to send everything", c.To)
			}
			return r.GetShareId(), err
		}
	}
	return "", err
}

// manage prints the plan, asks for confirmation and starts the adoption of the dataset. A dry run
// returns an empty id.
func (c *replicateCmd) manage(ctx context.Context, a *app, from, to *tarnv1.Host) (shareID string, err error) {
	req := &tarnv1.ManageShareRequest{
		Dataset: c.Dataset, Host: from.GetName(), ShareType: cmp.Or(c.Type, replicatedType), Name: cmp.Or(c.Name, path.Base(c.Dataset)), ShareProto: "NFS",
	}
	p, err := c.preview(ctx, a, req, to)
	if err != nil {
		return "", err
	}
	if c.Type == "" && !p.GetFinding().GetHasQuota() {
		req.ShareType = unlimitedType
	}
	c.Copy = cmp.Or(c.Copy, p.GetCopy().GetDataset())
	if err := c.choosePool(from, to, p.GetFinding()); err != nil {
		return "", err
	}
	var specs map[string]string
	if t, err := a.shareType(ctx, req.GetShareType()); err == nil { // a type of replicate's own may not exist yet
		specs = t.GetExtraSpecs()
	}
	c.printPlan(a.stderr, req, p)
	if c.printHistoryPlan(a.stderr, c.policy(specs), int(p.GetFinding().GetSnapshots())); c.DryRun {
		return "", nil
	}
	err = a.Confirm(ctx, c.Yes, "Stop what replicates it now, such as the cron job of syncoid.")
	if err == nil && c.Type == "" {
		_, err = a.ensureType(ctx, req.GetShareType())
	}
	if err != nil {
		return "", err
	}
	s, err := a.api.Shares.ManageShare(ctx, req)
	return s.GetId(), err
}

// preview asks both hosts whether the dataset and its copy can be adopted. It returns any obstacle as
// an error.
func (c *replicateCmd) preview(ctx context.Context, a *app, req *tarnv1.ManageShareRequest, to *tarnv1.Host) (*tarnv1.ManagePreview, error) {
	ask := &tarnv1.ManageSharePreviewRequest{Share: req, MaxWait: durationpb.New(20 * time.Second)}
	var err error
	if ask.TypeSpecs, err = c.previewType(ctx, a); err != nil {
		return nil, err
	}
	if c.Copy == "" {
		ask.CopyHost = to.GetName()
	}
	p, err := a.api.Shares.ManageSharePreview(ctx, ask)
	if err == nil && c.copyDataset() != "" {
		p.Copy, err = c.previewCopy(ctx, a, ask, p.GetFinding())
	}
	switch found := p.GetFinding(); {
	case slices.ContainsFunc(client.Violations(err), func(v *tarnv1.FieldViolation) bool { return v.GetField() == "copy_host" }):
		return nil, fail(command.ExitCode(err), "%w", err).next("name the copy with --copy DATASET, or say --copy none")
	case err != nil:
		return nil, err
	case found.GetObstacle() != "":
		return nil, fail(exitRefused, "%s: %s", req.GetHost(), found.GetObstacle())
	case p.GetCopy().GetObstacle() != "":
		return nil, fail(exitRefused, "%s: %s", to.GetName(), p.GetCopy().GetObstacle()).next("with --copy none everything is sent anew")
	case len(c.Allow) == 0 && slices.Contains(found.GetSwitchedOff(), "sharenfs"):
		return nil, usage("%s has NFS clients by sharenfs, which is switched off", c.Dataset).next("name them with --allow PREFIX")
	}
	return p, nil
}

// previewType makes sure that the preview has a share type, and creates replicatedType if necessary. A
// dry run creates nothing and returns the extra specs of the missing type instead.
func (c *replicateCmd) previewType(ctx context.Context, a *app) (map[string]string, error) {
	if c.Type != "" {
		return nil, nil
	}
	if !c.DryRun {
		_, err := a.ensureType(ctx, replicatedType)
		return nil, err
	}
	if _, err := a.shareType(ctx, replicatedType); command.ExitCode(err) != exitNotFound {
		return nil, err
	}
	return typeSpecs(replicatedType)
}

// previewCopy previews the dataset given with --copy before the original is changed. A copy with no
// snapshot in common with the original gets an obstacle.
func (c *replicateCmd) previewCopy(ctx context.Context, a *app, req *tarnv1.ManageSharePreviewRequest, original *tarnv1.ManageFinding) (*tarnv1.ManageFinding, error) {
	ask := proto.CloneOf(req)
	ask.Share.Dataset, ask.Share.Host = c.Copy, c.To
	p, err := a.api.Shares.ManageSharePreview(ctx, ask)
	found := p.GetFinding()
	if err == nil && found.GetObstacle() == "" && !slices.ContainsFunc(found.GetGuids(), func(g uint64) bool { return slices.Contains(original.GetGuids(), g) }) {
		found.Obstacle = c.Copy + " has no snapshot in common with " + c.Dataset
	}
	return found, err
}

func (c *replicateCmd) printPlan(w io.Writer, req *tarnv1.ManageShareRequest, p *tarnv1.ManagePreview) {
	found := p.GetFinding()
	fmt.Fprintf(w, "%s on %s (%s, %s) becomes the share %s, of type %s:\n",
		c.Dataset, req.GetHost(), bytesText(found.GetUsedBytes()), command.Plural(int(found.GetSnapshots()), "snapshot"), req.GetName(), req.GetShareType())
	fmt.Fprintf(w, "  it is unmounted, renamed to %s/ID, and mounted at %s; NFS clients have to mount it again\n", found.GetRenamedBelow(), cmp.Or(found.GetMountpoint(), "that name"))
	if req.GetShareType() == unlimitedType {
		fmt.Fprintln(w, "  it gets no quota")
	} else {
		fmt.Fprintf(w, "  its size is %d GiB\n", found.GetSizeGib())
	}
	for _, name := range found.GetSwitchedOff() {
		fmt.Fprintf(w, "  %s is switched off\n", name)
	}
	fmt.Fprintf(w, "  NFS clients: %s\n", cmp.Or(strings.Join(c.Allow, ", "), "none, until `tarn access allow` names some"))
	if c.Type == "" {
		fmt.Fprintf(w, "  their root becomes nobody; `tarn share set %s --squash none` changes that\n", shellWord(req.GetName()))
	}
	if by := slices.Concat(found.GetOpenBy(), p.GetCopy().GetOpenBy()); len(by) > 0 {
		fmt.Fprintf(w, "  nothing of that happens while files are open, as now by %s\n", command.Printable(strings.Join(by, ", ")))
	}
	if names := found.GetSuspendedProperties(); len(names) > 0 {
		fmt.Fprintf(w, "  it loses %s until `tarn share unmanage`\n", strings.Join(names, " and "))
	}
}

// policy returns the retention policy of a new share whose type has the given extra specs.
func (c *replicateCmd) policy(specs map[string]string) string {
	return cmp.Or(c.Keep, specs[extraspec.KeepKey], defaultKeep)
}

func (c *replicateCmd) printHistoryPlan(w io.Writer, policy string, snapshots int) {
	copied, to := cmp.Or(c.KeepCopy, policy), c.To+"#"+c.pool
	fmt.Fprintf(w, "  it keeps %s\n", policyText(policy))
	if c.KeepCopy != "" {
		fmt.Fprintf(w, "  its copy keeps %s\n", policyText(copied))
	}
	switch {
	case c.copyDataset() != "":
		fmt.Fprintf(w, "  %s on %s becomes its copy, and is sent only what it lacks\n", c.Copy, c.To)
	case snapshots == 0:
		fmt.Fprintf(w, "  all its files are sent to %s\n", to)
	case c.NoHistory || strings.EqualFold(copied, extraspec.KeepNone):
		fmt.Fprintf(w, "  all its files are sent to %s, without the snapshots that it has now\n", to)
	default:
		fmt.Fprintf(w, "  all its files are sent to %s, with those of its snapshots that the policy keeps\n", to)
	}
}

// policyText describes a retention policy in words.
func policyText(policy string) string {
	var rules []string
	for rule := range strings.SplitSeq(strings.ReplaceAll(policy, " ", ""), ",") {
		switch age, every, ok := strings.Cut(strings.ToLower(rule), ":"); {
		case !ok:
			return "no history"
		case every == "all":
			rules = append(rules, "every state for "+age)
		case age != "claim":
			rules = append(rules, "one per "+every+" for "+age)
		}
	}
	return "the history " + policy + " (" + strings.Join(rules, ", ") + ")"
}

// keepHistory sets the share's retention policy and enables reverts. If the share already has a copy
// or its own revert setting, it is changed only if --keep was given.
func (c *replicateCmd) keepHistory(ctx context.Context, a *app, s *tarnv1.Share) error {
	req := &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: map[string]string{}}
	fresh := !s.GetHasReplicas() && !slices.Contains(s.GetOwnSpecKeys(), extraspec.RevertKey)
	switch policy := c.policy(s.GetExtraSpecs()); {
	case c.Keep == "" && !fresh:
		return nil
	case strings.EqualFold(policy, extraspec.KeepNone):
		req.UnsetKeys = []string{extraspec.KeepKey}
	case policy != s.GetExtraSpecs()[extraspec.KeepKey]:
		req.ExtraSpecs[extraspec.KeepKey] = policy
	}
	req.ExtraSpecs[extraspec.RevertKey] = "true"
	_, err := a.api.Shares.SetShareSpecs(ctx, req)
	return err
}

func (c *replicateCmd) copyDataset() string {
	if c.Copy == "none" {
		return ""
	}
	return c.Copy
}

// serve waits until the dataset is a share, sets its retention policy, and adds the access rules of
// --allow.
func (c *replicateCmd) serve(ctx context.Context, a *app, id string) error {
	flags := waitFlags{Timeout: c.Timeout}
	s, err := a.awaitManaged(ctx, flags, &tarnv1.Share{Id: id, Name: cmp.Or(c.Name, path.Base(c.Dataset))})
	if err != nil {
		again := "the same command with --copy " + cmp.Or(c.Copy, "none") + " lets clients in and makes the copy; `tarn share unmanage " + id + "` gives up"
		a.SetPending("the host adopts the dataset all the same", again)
		return fail(command.ExitCode(err), "%w", err).next("when the cause is gone, %s", again)
	}
	if err := c.keepHistory(ctx, a, s); err != nil {
		return fmt.Errorf("the dataset is a share, and keeps no history yet: %w", err)
	}
	for _, to := range c.Allow {
		rule, err := a.api.AccessRules.AllowAccess(ctx, &tarnv1.AllowAccessRequest{ShareId: id, AccessType: "ip", AccessTo: to, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW})
		if err == nil {
			_, err = a.awaitRule(ctx, flags, rule)
		}
		if err != nil && connect.CodeOf(err) != connect.CodeAlreadyExists {
			return err
		}
	}
	return nil
}

func (c *replicateCmd) copy(ctx context.Context, a *app, id string, to *tarnv1.Host) error {
	r, err := a.ensureReplicaOn(ctx, &tarnv1.CreateReplicaRequest{ShareId: id, FromDataset: c.copyDataset(), Keep: c.KeepCopy, NoHistory: c.NoHistory}, to, c.pool)
	if err != nil {
		return fmt.Errorf("the share is served, and has no copy yet: %w", err)
	}
	if c.KeepCopy != "" && r.GetKeep() != c.KeepCopy {
		if _, err := a.setKeep(ctx, r, c.KeepCopy, c.Yes); err != nil {
			return err
		}
	}
	a.SetPending("the copy is made all the same", "the same command goes on waiting")
	_, err = a.awaitInSync(ctx, waitFlags{Timeout: c.Timeout}, r.GetId())
	return err
}
