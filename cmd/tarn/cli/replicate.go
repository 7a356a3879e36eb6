package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicateCmd struct {
	command.YesFlag
	Dataset    string        `arg:"" help:"Full name of the dataset, such as pool/dataset."`
	Recursive  bool          `short:"r" help:"Replicate all datasets below it, too, as a share group that follows the tree. Volumes need --backup."`
	Exclude    []string      `sep:"none" help:"With -r: leave out the datasets that match, as in 'tank/home/*/cache', and those below them; repeatable." placeholder:"PATTERN"`
	OneInstant bool          `help:"With -r: after a forced failover all members go on from one instant, as a database on several datasets needs."`
	Backup     bool          `help:"Make a backup: any dataset fits, also a pool's root or a volume, and stays as it is. A backup is never promoted."`
	WithKeys   bool          `help:"With --backup, as root: confirm that an off-site host may get tarn's own keys unencrypted."`
	To         string        `required:"" help:"Host for the copy, as HOST or HOST#POOL, which may be a second pool of the same host. The pool defaults to the one with the source pool's name, else to the one with most free space." placeholder:"HOST"`
	From       string        `help:"Host that has the dataset. Defaults to this machine, or to the only other host." placeholder:"HOST"`
	Allow      []string      `help:"Address or prefix of NFS clients that may write; repeatable." placeholder:"PREFIX"`
	Copy       string        `hidden:"" help:"Existing copy on the target host, or none. By default it is found by its snapshots." placeholder:"DATASET"`
	Into       string        `help:"Full name of the copy, which may exist. Defaults to a dataset with a snapshot in common, or else to the same name below the copy's pool." placeholder:"DATASET"`
	OwnPaths   bool          `help:"Mount each replica at its dataset's own mountpoint, instead of all at the same path."`
	Name       string        `help:"Name of the share. Defaults to the last component of the dataset's name."`
	Type       string        `help:"Share type. Defaults to a type with a readable copy that lags by at most a minute."`
	Keep       string        `help:"Retention policy, or none. Defaults to the type's policy, else to 15m:all,2h:5m,48h:1h,30d:1d." placeholder:"POLICY"`
	KeepCopy   string        `help:"Retention policy of the copy, if it differs from the share's." placeholder:"POLICY"`
	NoHistory  bool          `help:"Send only the current files, without the dataset's existing snapshots."`
	DryRun     bool          `help:"Print the plan, and change nothing."`
	Timeout    time.Duration `help:"How long to wait for the copy." default:"24h"`

	// offsite is true if the target is an off-site host.
	offsite bool
}

// Run adopts the dataset as a share and creates its copy. It can be repeated: if the dataset is
// already a share, it continues with that share.
func (c *replicateCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	if err := c.check(); err != nil {
		return err
	}
	name := hostpool.Host(c.To)
	target, _ := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name}) // the plan reports an unknown host
	c.offsite = target.GetOffsite()
	answer, err := c.adopt(ctx, a)
	if err != nil || c.DryRun {
		return err
	}
	id := answer.GetShare().GetId()
	if _, err := a.awaitManaged(ctx, waitFlags{Timeout: c.Timeout}, answer.GetShare()); err != nil {
		again := "the same command lets clients in and makes the copy; `tarn share unmanage " + id + "` gives up"
		a.SetPending("the host adopts the dataset all the same", again)
		return fail(command.ExitCode(err), "%w", err).next("when the cause is gone, %s", again)
	}
	if err := c.complete(ctx, a, answer.GetRequest()); err != nil {
		return err
	}
	s, err := api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	if err == nil && c.Recursive {
		return a.printGroup(ctx, s)
	}
	return shareView.printAnswer(a, s, err)
}

// check validates the arguments up front, so that a mistake is not found only after the dataset has
// been adopted.
func (c *replicateCmd) check() error {
	c.Dataset, c.Into = strings.TrimSuffix(c.Dataset, "/"), strings.TrimSuffix(c.Into, "/")
	if strings.HasPrefix(c.Dataset, "/") {
		return usage("%s is a path, not the name of a dataset", c.Dataset).next("`zfs list` has the names, as in tank/home")
	}
	if len(c.Exclude) > 0 && !c.Recursive {
		return usage("--exclude needs -r")
	}
	if c.WithKeys && !c.Backup {
		return usage("--with-keys needs --backup")
	}
	if c.Backup && (len(c.Allow) > 0 || c.OwnPaths) {
		return usage("a backup has no clients, and its copy is not mounted").next("leave --allow and --own-paths out")
	}
	for _, to := range c.Allow {
		prefix, err := netip.ParsePrefix(to)
		if _, single := netip.ParseAddr(to); single != nil && (err != nil || prefix != prefix.Masked()) {
			return usage("--allow %s is neither an address nor a prefix such as 192.0.2.0/24", to)
		}
	}
	return cmp.Or(checkKeep("--keep", c.Keep), checkKeep("--keep-copy", c.KeepCopy))
}

func (a *app) replicateDataset(ctx context.Context, req *tarnv1.ReplicateDatasetRequest) (*tarnv1.ReplicateDatasetResponse, error) {
	defer a.showWait("the hosts examine " + req.GetDataset())()
	answer, err := runWorkflow(ctx, a.api, a.api.Shares.ReplicateDataset, workflow.ReplicateDataset, req)
	if slices.ContainsFunc(client.Violations(err), func(v *tarnv1.FieldViolation) bool { return v.GetField() == "max_wait" }) {
		req.MaxWait = durationpb.New(releasedMaxWait)
		return runWorkflow(ctx, a.api, a.api.Shares.ReplicateDataset, workflow.ReplicateDataset, req)
	}
	return answer, err
}

// adopt prints the plan, asks for confirmation and starts the adoption of the dataset, unless it is a
// share already.
func (c *replicateCmd) adopt(ctx context.Context, a *app) (answer *tarnv1.ReplicateDatasetResponse, err error) {
	own, unread := conf.Load(install.AgentFile) // fails if this machine is not a storage host
	if unread == nil && os.Geteuid() == 0 && cmp.Or(c.From, own.Name) == own.Name {
		// Root's own command hands the dataset over. If that fails, the plan names the remedy.
		takeBack, _ := c.hand(ctx, own.Defaults())
		defer func() {
			if answer.GetShare() == nil || c.Backup && c.DryRun {
				err = cmp.Or(err, takeBack())
			}
		}()
	}
	answer, err = a.replicateDataset(ctx, &tarnv1.ReplicateDatasetRequest{
		Dataset: c.Dataset, FromHost: cmp.Or(c.From, own.Name), ToHost: c.To, Allow: c.Allow, Copy: c.Copy, Into: c.Into, OwnPaths: c.OwnPaths, Name: c.Name, ShareType: c.Type,
		Keep: c.Keep, KeepCopy: c.KeepCopy, NoHistory: c.NoHistory, Recursive: c.Recursive, Exclude: c.Exclude, Backup: c.Backup, DryRun: true, MaxWait: durationpb.New(planPatience),
		OneInstant: c.OneInstant,
	})
	if err != nil {
		return nil, err
	}
	req := answer.GetRequest()
	if answer.GetPlan() == nil {
		fmt.Fprintf(a.stderr, "%s on %s has become share %s already, and gets its copy on %s\n", c.Dataset, req.GetFromHost(), command.Printable(cmp.Or(answer.GetShare().GetName(), answer.GetShare().GetId())), c.To)
		a.printUncopied(ctx, a.stderr, answer.GetShare(), c.To)
		if c.OneInstant {
			printInstantPlan(a.stderr, &tarnv1.ReplicatePlan{OneInstant: true})
		}
		if c.NoHistory || c.KeepCopy != "" || c.offsite {
			fmt.Fprintln(a.stderr, "not copied: the states that --no-history or the copy's own policy leave out; `tarn history` shows the replicas of each state")
		}
		if err := a.confirmEncryption(ctx, answer.GetShare().GetId(), c.To, cmp.Or(c.Into, req.GetInto()), c.Yes || c.DryRun); err != nil {
			return answer, err
		}
		return answer, c.confirmPolicy(ctx, a, answer.GetShare(), req.GetKeep())
	}
	if c.Backup {
		c.printBackupPlan(a.stderr, req, answer.GetPlan())
	} else {
		c.printPlan(a.stderr, req, answer.GetPlan())
	}
	printPoolKeyPlan(a.stderr, req, answer.GetPlan())
	if c.printHistoryPlan(a.stderr, req, answer.GetPlan()); c.DryRun {
		return answer, nil
	}
	if err := a.Confirm(ctx, c.Yes, "Stop what replicates it now, such as the cron job of syncoid."); err != nil {
		return nil, err
	}
	return a.replicateDataset(ctx, req)
}

func (c *replicateCmd) hand(ctx context.Context, own conf.Config) (takeBack func() error, err error) {
	if c.Backup {
		return rootcmd.AllowBackup(own, c.Dataset, c.Recursive, c.WithKeys)
	}
	return rootcmd.Hand(ctx, own, c.Dataset, c.Recursive)
}

// confirmPolicy is confirmLoss for a share that exists already.
func (c *replicateCmd) confirmPolicy(ctx context.Context, a *app, s *tarnv1.Share, policy string) error {
	if policy == "" {
		return nil
	}
	req := &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: map[string]string{extraspec.KeepKey: policy}, DryRun: c.DryRun}
	return a.confirmSpecs(ctx, req, keepFlags{YesFlag: c.YesFlag})
}

// complete takes the steps after the adoption, and waits for the access rules and the copy.
func (c *replicateCmd) complete(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest) error {
	answer, err := a.replicateDataset(ctx, req)
	if err != nil {
		return err
	}
	flags, r := waitFlags{Timeout: c.Timeout}, answer.GetReplica()
	for _, rule := range answer.GetAccessRules() {
		if _, err := a.awaitRule(ctx, flags, rule); err != nil {
			return err
		}
	}
	if c.KeepCopy != "" && r.GetKeep() != c.KeepCopy {
		if _, err := a.setKeep(ctx, r, c.KeepCopy, keepFlags{YesFlag: c.YesFlag}); err != nil {
			return err
		}
	}
	if r.GetOffsite().GetLocal() {
		fmt.Fprintf(a.stderr, "a local copy is updated about every five minutes, and is a problem when it is %s behind\n", durationText(r.GetOffsite().GetRpo()))
	}
	a.SetPending("the copy is made all the same", "the same command goes on waiting")
	if _, err = a.awaitInSync(ctx, flags, r.GetId()); err != nil {
		return err
	}
	return a.awaitMembers(ctx, flags, r.GetShareId())
}

func (c *replicateCmd) printPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	p := plan.GetPreview()
	found := p.GetFinding()
	fmt.Fprintf(w, "%s on %s (%s, %s) becomes the share %s, of type %s:\n",
		c.Dataset, req.GetFromHost(), bytesText(copiedBytes(found)), command.Plural(int(found.GetSnapshots()), "snapshot"), req.GetName(), plan.GetShareType())
	fmt.Fprintf(w, "  %s\n", adoptionText(found))
	if c.Recursive {
		printTreePlan(w, found.GetTree(), req.GetToHost())
		printInstantPlan(w, plan)
	} else if plan.GetNoQuota() || plan.GetShareType() == workflow.UnlimitedType {
		fmt.Fprintln(w, "  it gets no quota")
	} else {
		fmt.Fprintf(w, "  its size is %d GiB\n", found.GetSizeGib())
		if !found.GetHasQuota() {
			fmt.Fprintln(w, "  that size becomes its quota; without --type, or with a type that has tarn:quota=none, it gets none")
		}
	}
	c.printKeyPlan(w, req, p)
	for _, name := range found.GetSwitchedOff() {
		fmt.Fprintf(w, "  %s is switched off\n", name)
	}
	fmt.Fprintf(w, "  NFS clients: %s\n", cmp.Or(strings.Join(c.Allow, ", "), "none, until `tarn access allow` names some"))
	if c.Type == "" {
		fmt.Fprintf(w, "  their root becomes nobody; `tarn share set %s --squash none` changes that\n", shellWord(req.GetName()))
	}
	if by := found.GetOpenBy(); len(by) > 0 {
		fmt.Fprintf(w, "  nothing of that happens while files are open, as now by %s\n", command.Printable(strings.Join(by, ", ")))
	}
	if by := p.GetCopy().GetOpenBy(); len(by) > 0 {
		fmt.Fprintf(w, "  the copy is not taken over while its files are open, as now by %s\n", command.Printable(strings.Join(by, ", ")))
	}
	if names := found.GetSuspendedProperties(); len(names) > 0 {
		fmt.Fprintf(w, "  it loses %s until `tarn share unmanage`\n", strings.Join(names, " and "))
	}
}

// printInstantPlan says from which states the members go on after a forced failover.
func printInstantPlan(w io.Writer, plan *tarnv1.ReplicatePlan) {
	if !plan.GetOneInstant() {
		fmt.Fprintln(w, "  after a forced failover each member has its own newest state; a database needs --one-instant")
		return
	}
	fmt.Fprintln(w, "  after a forced failover all members go on from one instant, so the slowest one decides the loss")
	if plan.GetSnapshotsOneByOne() {
		fmt.Fprintln(w, "  this ZFS snapshots them one by one, so they are only nearly of one instant")
	}
}

// printKeyPlan says how the encrypted datasets are unlocked after a boot, and whether their copies can be served.
func (c *replicateCmd) printKeyPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, p *tarnv1.ManagePreview) {
	at, there := p.GetFinding().GetKeyLocation(), p.GetCopy().GetKeyLocation()
	switch {
	case strings.Contains(at, "://"):
		fmt.Fprintf(w, "  it is encrypted, and tarn loads its key from %s\n", command.Printable(at))
	case at != "":
		fmt.Fprintf(w, "  it is encrypted: after each boot its clients wait until you run `zfs load-key %s`\n", shellWord(req.GetDataset()))
	}
	if slices.ContainsFunc(p.GetFinding().GetTree().GetFound(), (*tarnv1.TreeDataset).GetEncrypted) {
		fmt.Fprintln(w, "  its encrypted members keep their keylocation; one with prompt needs `zfs load-key` after each boot")
	} else if at == "" || strings.Contains(there, "://") {
		return
	}
	if c.offsite {
		fmt.Fprintf(w, "  keys are not copied: %s needs none, but a recovery from it does, so keep them elsewhere, too\n", req.GetToHost())
		return
	}
	fmt.Fprintf(w, "  keys are not copied: %s cannot serve an encrypted copy until you load its key there, or set its keylocation\n", req.GetToHost())
}

// adoptionText describes the dataset's name and mount after its adoption.
func adoptionText(found *tarnv1.ManageFinding) string {
	switch {
	case found.GetContainer():
		return "it is a container, whose own files are not copied"
	case !found.GetInPlace():
		return fmt.Sprintf("it is unmounted, renamed to %s/ID, and mounted at %s; NFS clients have to mount it again",
			found.GetRenamedBelow(), cmp.Or(found.GetMountpoint(), "that name"))
	case found.GetMounted() && cmp.Or(found.GetPath(), found.GetMountpoint()) == found.GetMountpoint():
		return "it keeps its name, and stays mounted at " + command.Printable(found.GetMountpoint()) + " with its files open"
	case found.GetPath() == "":
		return "it keeps its name"
	}
	return "it keeps its name, and gets the mountpoint " + command.Printable(found.GetPath())
}

func (c *replicateCmd) printHistoryPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	policy, to := plan.GetKeep(), req.GetToHost()
	copied := cmp.Or(c.KeepCopy, policy)
	fmt.Fprintf(w, "  it keeps %s\n", policyText(policy))
	printHistoryCosts(w, "its", plan.GetPreview().GetFinding())
	printHistoryCosts(w, "the copy's", plan.GetPreview().GetCopy())
	if n := int(plan.GetPreview().GetFinding().GetUnsentSnapshots()); c.NoHistory {
		fmt.Fprintln(w, "  not copied: the snapshots that exist now; without --no-history they are")
	} else if n > 0 {
		fmt.Fprintf(w, "  not copied: %s, which the copy's policy does not keep; `--keep-copy %s` copies and keeps every snapshot\n", command.Plural(n, "existing snapshot"), extraspec.KeepAll)
	}
	if c.offsite {
		fmt.Fprintf(w, "  its off-site copy on %s keeps %s\n", to, policyText(cmp.Or(c.KeepCopy, extraspec.OffsiteKeep)))
		fmt.Fprintln(w, "  that copy may be a day behind, and is never mounted or promoted; `tarn replica set --help` has its settings")
		return
	}
	if c.KeepCopy != "" {
		fmt.Fprintf(w, "  its copy keeps %s\n", policyText(copied))
	}
	switch {
	case plan.GetPreview().GetFinding().GetContainer():
		fmt.Fprintf(w, "  the members are sent to %s, or only their changes if a dataset there has a snapshot in common\n", to)
	case req.GetCopy() != workflow.NoCopy:
		host := hostpool.Host(to)
		fmt.Fprintf(w, "  %s on %s becomes its copy, and is sent only what it lacks\n", req.GetCopy(), host)
		fmt.Fprintln(w, "  it gets no snapshots that are older than its newest; a new copy, with another --into, would")
	case plan.GetPreview().GetFinding().GetSnapshots() == 0:
		fmt.Fprintf(w, "  all its files are sent to %s\n", to)
	case c.NoHistory || strings.EqualFold(copied, extraspec.KeepNone):
		fmt.Fprintf(w, "  all its files are sent to %s, without the snapshots that it has now\n", to)
	default:
		fmt.Fprintf(w, "  all its files are sent to %s, with those of its snapshots that the policy keeps\n", to)
	}
	if n := int(plan.GetPreview().GetCopy().GetModifiedCount()); n > 0 {
		fmt.Fprintf(w, "  changed on %s since the last snapshot, perhaps only by a mount: %s\n", to, command.Plural(n, "dataset"))
		fmt.Fprintf(w, "  those changes are kept as divergent copies, until `tarn replica divergent purge %s --reason WHY`\n", shellWord(req.GetName()))
	}
	if host := hostpool.Host(to); c.Backup {
		fmt.Fprintf(w, "  the copy %s is never mounted, and its volumes have no devices\n", cmp.Or(req.GetInto(), req.GetCopy()))
		if host == req.GetFromHost() {
			fmt.Fprintf(w, "  it may be away for a day, and protects from the loss of a pool, but not from that of %s unless it is unplugged\n", host)
		}
	} else if host == req.GetFromHost() {
		fmt.Fprintf(w, "  the local copy %s may be away for a day, and is mounted only by a promotion\n", cmp.Or(req.GetInto(), req.GetCopy()))
		fmt.Fprintf(w, "  it protects from the loss of a pool, but not from that of %s unless it is unplugged\n", host)
	} else if c.Recursive {
		fmt.Fprintf(w, "  the copies are below %s, and are mounted only by a promotion\n", cmp.Or(req.GetInto(), req.GetCopy()))
	} else if at := plan.GetPreview().GetFinding().GetPath(); at != "" {
		fmt.Fprintf(w, "  the copy is the dataset %s, and is mounted at %s, too\n", cmp.Or(req.GetInto(), req.GetCopy()), command.Printable(at))
	} else if req.GetInto() != "" {
		fmt.Fprintf(w, "  the copy is the dataset %s\n", req.GetInto())
	}
}

// printHistoryCosts prints the snapshots that a dataset loses by its policy, and the quotas that its history fills.
func printHistoryCosts(w io.Writer, whose string, found *tarnv1.ManageFinding) {
	if n := found.GetExpiringSnapshots(); n > 0 {
		fmt.Fprintf(w, "  %d of %s existing snapshots are removed, since the policy does not keep them\n", n, whose)
	}
	if names := found.GetQuotaDatasets(); len(names) > 0 {
		list := strings.Join(names, ", ")
		if more := int(found.GetQuotaCount()) - len(names); more > 0 {
			list += fmt.Sprintf(" and %d more", more)
		}
		fmt.Fprintf(w, "  %s history counts towards the quota of %s, and is cut when less than a third of that is free\n", whose, list)
		fmt.Fprintln(w, "  a refquota limits only the files: `zfs set refquota=SIZE quota=none DATASET`")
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
