package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/client"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicateCmd struct {
	command.YesFlag
	Dataset    string   `arg:"" help:"Full name of the dataset, such as pool/dataset."`
	Recursive  bool     `short:"r" help:"Replicate all datasets below it, too, as a share group that follows the tree. Volumes need --backup."`
	Exclude    []string `sep:"none" help:"With -r: leave out the datasets that match, as in 'tank/home/*/cache', and those below them; repeatable." placeholder:"PATTERN"`
	OneInstant bool     `help:"With -r: fail over to one instant even if the share type says otherwise. That is the default."`
	Backup     bool     `help:"Make a backup: any dataset fits, also a pool's root or a volume, and stays as it is. A backup is never promoted."`
	WithKeys   bool     `help:"With --backup, as root: confirm that an off-site host may get tarn's own keys unencrypted."`
	To         string   `required:"" help:"Host for the copy, as HOST or HOST#POOL, which may be a second pool of the same host. The pool defaults to the one with the source pool's name, else to the one with most free space." placeholder:"HOST"`
	From       string   `help:"Host that has the dataset. Defaults to this machine, or to the only other host." placeholder:"HOST"`
	accessFlags
	unencryptedFlag
	Copy      string        `help:"Existing copy on the target host, or none to send everything." placeholder:"DATASET"`
	Into      string        `help:"Full name of the copy, which may exist. Defaults to a dataset with a snapshot in common, or else to the same name below the copy's pool." placeholder:"DATASET"`
	OwnPaths  bool          `help:"Mount each replica at its dataset's own mountpoint, instead of all at the same path."`
	Name      string        `help:"Name of the share. Defaults to the last component of the dataset's name."`
	Type      string        `help:"Share type. Defaults to a type with a readable copy that lags by at most a minute."`
	Keep      string        `help:"Retention policy, or none. Defaults to the type's policy, else to 15m:all,2h:5m,48h:1h,30d:1d. Its days end at midnight UTC." placeholder:"POLICY"`
	KeepCopy  string        `help:"Retention policy of the copy, if it differs from the share's." placeholder:"POLICY"`
	NoHistory bool          `help:"Send only the current files, without the dataset's existing snapshots."`
	DryRun    bool          `help:"Print the plan, and change nothing."`
	Timeout   time.Duration `help:"How long to wait for the copy." default:"24h"`

	// offsite is true if the target is an off-site host.
	offsite bool
	// access has the accessFlags, parsed.
	access []*tarnv1.ClientAccess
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
	if err != nil {
		return err
	}
	if c.DryRun {
		return a.PrintPlan(answer)
	}
	id := answer.GetShare().GetId()
	if _, err := a.awaitManaged(ctx, waitFlags{Timeout: c.Timeout}, answer.GetShare()); err != nil {
		again := "the same command lets clients in and makes the copy; `tarn share unmanage " + id + "` gives up"
		a.SetPending("the host adopts the dataset all the same", again)
		return fail(command.ExitCode(err), "%w", err).next("when the cause is gone, %s", again)
	}
	r, err := c.complete(ctx, a, answer.GetRequest())
	if err != nil {
		return err
	}
	s, err := api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	if err != nil {
		return err
	}
	return c.report(ctx, a, s, r)
}

// report prints the result. r is the copy.
func (c *replicateCmd) report(ctx context.Context, a *app, s *tarnv1.Share, r *tarnv1.Replica) error {
	if c.Recursive && !a.ForPeople() {
		return a.printGroup(ctx, s)
	}
	done := nameOf(s)
	if c.Recursive {
		done += ", with " + command.Plural(int(s.GetMembers()), "member") + ","
	}
	done += " has its copy on " + c.To + " (" + lagText(r) + ")"
	var heads []string
	if hasClients(c.access) {
		heads = append(heads, "Mount with")
	}
	err := shareView.printDone(a, s, done, heads...)
	a.advise("`tarn list` shows how far the copies are behind")
	return err
}

// check validates the arguments up front, so that a mistake is not found only after the dataset has
// been adopted.
func (c *replicateCmd) check() (err error) {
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
	if c.access, err = c.entries(); err != nil {
		return err
	}
	if c.Backup && (len(flagsOf(c.access)) > 0 || c.OwnPaths) {
		return usage("a backup has no clients, and its copy is not mounted").next("leave --allow and --own-paths out")
	}
	return cmp.Or(checkKeep("--keep", c.Keep), checkKeep("--keep-copy", c.KeepCopy))
}

func (a *app) replicateDataset(ctx context.Context, req *tarnv1.ReplicateDatasetRequest) (*tarnv1.ReplicateDatasetResponse, error) {
	defer a.showWait("the hosts examine " + req.GetDataset())()
	return a.api.Shares.ReplicateDataset(ctx, req)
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
	ask := &tarnv1.ReplicateDatasetRequest{
		Dataset: c.Dataset, Recursive: c.Recursive, Exclude: c.Exclude, OneInstant: c.OneInstant, Backup: c.Backup,
		FromHost: cmp.Or(c.From, own.Name), ToHost: c.To, Copy: c.Copy, Into: c.Into, OwnPaths: c.OwnPaths,
		Name: c.Name, ShareType: c.Type, Unencrypted: c.Unencrypted,
		Keep: c.Keep, KeepCopy: c.KeepCopy, NoHistory: c.NoHistory,
		DryRun: true, MaxWait: durationpb.New(planPatience),
	}
	setAccess(ask, c.access)
	if answer, err = a.replicateDataset(ctx, ask); err != nil {
		if plan, ok := client.Detail[*tarnv1.ReplicatePlan](err); ok && c.printRefusedAccess(a.stderr, plan) {
			return nil, fail(command.ExitCode(err), "nothing was changed: %s", command.ErrorText(err)).next("take the steps above")
		}
		return nil, err
	}
	req := answer.GetRequest()
	if answer.GetPlan() == nil {
		return answer, c.planAgain(ctx, a, req, answer.GetShare())
	}
	c.printWholePlan(ctx, a, req, answer.GetPlan())
	if c.DryRun {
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

// complete takes the steps after the adoption, and waits for the access rules and the copy, which it returns.
func (c *replicateCmd) complete(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest) (*tarnv1.Replica, error) {
	answer, err := a.replicateDataset(ctx, req)
	if err != nil {
		return nil, err
	}
	flags := waitFlags{Timeout: c.Timeout}
	if err := a.awaitNamedMembers(ctx, flags, req, answer); err != nil {
		return nil, err
	}
	r := answer.GetReplica()
	for _, rule := range answer.GetAccessRules() {
		if _, err := a.awaitRule(ctx, flags, rule); err != nil {
			return nil, err
		}
	}
	if c.KeepCopy != "" && r.GetKeep() != c.KeepCopy {
		if _, err := a.setKeep(ctx, r, c.KeepCopy, keepFlags{YesFlag: c.YesFlag}); err != nil {
			return nil, err
		}
	}
	if r.GetOffsite().GetLocal() {
		fmt.Fprintf(a.stderr, "a local copy is updated about every five minutes, and is a problem when it is %s behind\n", durationText(r.GetOffsite().GetRpo()))
	}
	a.SetPending("the copy is made all the same", "the same command goes on waiting")
	if r, err = a.awaitInSync(ctx, flags, r.GetId()); err != nil {
		return nil, err
	}
	return r, a.awaitMembers(ctx, flags, r.GetShareId())
}

// awaitNamedMembers repeats a request until the datasets that it names have joined, and adds their rules and
// the copy to answer.
func (a *app) awaitNamedMembers(ctx context.Context, flags waitFlags, req *tarnv1.ReplicateDatasetRequest, answer *tarnv1.ReplicateDatasetResponse) error {
	if len(answer.GetAwaitedDatasets()) == 0 {
		return nil
	}
	a.SetPending("the tree has no copy yet, and not all NFS clients have access", "the same command goes on")
	return a.await(ctx, flags, "access to "+req.GetDataset(), func(ctx context.Context) (progress, error) {
		next, err := a.api.Shares.ReplicateDataset(ctx, req)
		answer.Replica, answer.AccessRules = next.GetReplica(), append(answer.AccessRules, next.GetAccessRules()...)
		if waiting := next.GetAwaitedDatasets(); len(waiting) > 0 {
			return progress{text: "waits for the members " + command.SomeOf(waiting), fraction: -1}, err
		}
		return progress{text: "its members have joined", done: true, fraction: 1}, err
	})
}
