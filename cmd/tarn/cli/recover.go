package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/conf"
	"tarn/agent/naming"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// recoverFlags are the flags of both commands that bring shares back.
type recoverFlags struct {
	command.YesFlag
	unencryptedFlag
	To      string        `help:"Host for the shares, as HOST or HOST#POOL. Defaults to this machine." placeholder:"HOST"`
	Newest  bool          `help:"Let each member of a group go on from its newest state, instead of from the newest moment that all have."`
	DryRun  bool          `help:"Print the plan, and change nothing."`
	Timeout time.Duration `help:"How long to wait for the data." default:"720h"`

	// pool is set if the members of a backup are to lie directly below it.
	pool string
}

type recoverCmd struct {
	Name      string `arg:"" optional:"" help:"Name or id of a share, a group or a member, or the dataset of a copy. Without it, list the copies."`
	From      string `required:"" help:"Host that has the copy, as HOST or HOST#POOL, or a pool of this machine." placeholder:"HOST"`
	Into      string `help:"Full name of the dataset for a new share. Defaults to NAME-recovered, unless the former active replica is known to be lost. For a backup it may be a pool." placeholder:"DATASET"`
	Alone     bool   `help:"Leave the datasets below it behind."`
	At        moment `help:"Make a new share whose history ends with the state at this time: ${times}." placeholder:"TIME"`
	NoHistory bool   `help:"Bring only the last state, as when an older one is damaged. It makes a new share."`
	consistentFlag
	recoverFlags
}

// Run brings one share back, beside its owner if that is not known to be lost.
func (c *recoverCmd) Run(ctx context.Context, a *app, _ *client.Client) error {
	c.From = onThisHost(ctx, a, c.From)
	if c.Name == "" {
		return c.list(ctx, a)
	}
	req := &tarnv1.RecoverSharesRequest{FromHost: c.From, Names: []string{c.Name}, Into: strings.TrimSuffix(c.Into, "/"), Beside: true, Alone: c.Alone, WithoutHistory: c.NoHistory}
	if req.GetInto() != "" && !strings.Contains(req.GetInto(), "/") {
		c.pool, req.Into = req.GetInto(), req.GetInto()+"/"+naming.FormerRoot
	}
	if c.At.name != "" {
		id, err := a.shareID(ctx, c.Name)
		if err = cmp.Or(err, c.At.lookUp(ctx, a, id)); err != nil {
			return err
		}
	}
	if req.At, req.Consistent = c.At.Timestamp, c.Consistent; (c.Consistent || c.NoHistory) && req.At == nil {
		req.At = timestamppb.Now()
	}
	err := c.recover(ctx, a, req)
	if connect.CodeOf(err) == connect.CodeNotFound && req.GetDryRun() && strings.Contains(c.Name, "/") {
		if s, unknown := a.shareAt(ctx, c.Name); unknown == nil {
			req.Names = []string{s.GetId()}
			return c.recover(ctx, a, req)
		}
	}
	return err
}

// onThisHost returns HOST#POOL for a pool of this machine, unless a host has that name. Other places stay as they are.
func onThisHost(ctx context.Context, a *app, place string) string {
	own, _ := conf.Load(install.AgentFile) // it has no name unless this machine is a storage host
	imported, _ := install.ImportedPools(ctx)
	if _, err := a.hostID(ctx, place); own.Name != "" && slices.Contains(imported, place) && connect.CodeOf(err) == connect.CodeNotFound {
		return own.Name + "#" + place
	}
	return place
}

var storedView = view[*tarnv1.LeftCopy]{
	id: (*tarnv1.LeftCopy).GetDataset,
	list: []column[*tarnv1.LeftCopy]{
		{"NAME", (*tarnv1.LeftCopy).GetName},
		{"COPY", (*tarnv1.LeftCopy).GetDataset},
		{"DATASETS", func(c *tarnv1.LeftCopy) string { return fmt.Sprint(c.GetDatasets()) }},
		{"SIZE", func(c *tarnv1.LeftCopy) string { return bytesText(c.GetUsedBytes()) }},
		{"NEWEST STATE", func(c *tarnv1.LeftCopy) string { return stampText(c.GetNewestAt()) }},
	},
}

// list prints the copies of the host or pool.
func (c *recoverCmd) list(ctx context.Context, a *app) error {
	for _, flag := range []string{"into", "alone", "at", "no-history", "consistent", "newest"} {
		if a.given(flag) {
			return usage("--%s needs the name of a copy", flag).next("`tarn recover --from %s` lists the names", shellWord(c.From))
		}
	}
	own, _ := conf.Load(install.AgentFile)
	from := hostpool.Host(c.From)
	plan, err := a.planRecovery(ctx, &tarnv1.RecoverSharesRequest{FromHost: c.From, ToHost: cmp.Or(c.To, own.Name, from), List: true})
	if err != nil {
		return err
	}
	for _, pool := range plan.GetAbsentPools() {
		fmt.Fprintf(a.stderr, "pool %s is not imported, so its copies are not known\n", pool)
	}
	defer fmt.Fprintf(a.stderr, "`tarn recover NAME --from %s --into DATASET` brings one back\n", c.From)
	return storedView.printList(a, a.stdout, plan.GetLeft())
}

type offsiteRecover struct {
	From   string   `arg:"" help:"The off-site host, as HOST or HOST#POOL."`
	Shares []string `arg:"" optional:"" help:"Names or ids of shares, groups and former members. Defaults to all that are lost."`
	recoverFlags
}

// Run brings the lost shares back.
func (c *offsiteRecover) Run(ctx context.Context, a *app, _ *client.Client) error {
	return c.recover(ctx, a, &tarnv1.RecoverSharesRequest{FromHost: c.From, Names: c.Shares})
}

// recover prints the plan of a request, starts it, and waits until all is served. Repeating it goes on waiting.
func (c *recoverFlags) recover(ctx context.Context, a *app, req *tarnv1.RecoverSharesRequest) error {
	own, _ := conf.Load(install.AgentFile) // it has no name unless this machine is a storage host
	req.Unencrypted = c.Unencrypted
	if req.ToHost, req.Newest = cmp.Or(c.To, own.Name), c.Newest; req.GetToHost() == "" {
		return usage("this machine is no storage host").next("name one with --to")
	}
	plan, err := a.planRecovery(ctx, req)
	if s := plan.GetShares(); err == nil && c.pool != "" && len(s) == 1 && formerRootFor(c.pool, s[0]) != req.GetInto() {
		req.Into = formerRootFor(c.pool, s[0])
		plan, err = a.planRecovery(ctx, req)
	}
	if err != nil {
		return err
	}
	host := hostpool.Host(req.GetToHost())
	here := host == own.Name && os.Geteuid() == 0
	if err := c.checkPool(plan, here); err != nil {
		return err
	}
	printRecovery(a.stderr, req, plan)
	if c.DryRun && len(plan.GetShares()) > 0 {
		printLeft(a.stderr, req, plan)
		plan.Confirmation = nil // no flag takes it
		return cmp.Or(c.finishBackups(a, host, plan, false), a.PrintPlan(plan), incomplete(req, plan))
	}
	if slices.ContainsFunc(plan.GetShares(), func(s *tarnv1.RecoveredShare) bool { return s.GetObstacle() == "" }) {
		if plan, err = c.begin(ctx, a, own.Defaults(), req, plan); err != nil {
			return err
		}
	}
	heirs, err := a.awaitRecovery(ctx, c.Timeout, plan)
	if err != nil {
		return err
	}
	if printLeft(a.stderr, req, plan); len(heirs) > 0 {
		err = replicaView.printList(a, a.stdout, heirs)
	}
	if err == nil {
		err = a.checkArrived(ctx, host, plan)
	}
	if err == nil {
		err = c.finishBackups(a, host, plan, here)
	}
	return cmp.Or(err, incomplete(req, plan))
}

// restorePatience is how long hosts may take to report after a restore.
const restorePatience = 2 * time.Minute

// planRecovery returns the plan once all hosts have reported, or after restorePatience.
func (a *app) planRecovery(ctx context.Context, req *tarnv1.RecoverSharesRequest) (plan *tarnv1.Recovery, err error) {
	req.DryRun = true
	begun := time.Now()
	err = a.await(ctx, waitFlags{Timeout: 3 * restorePatience}, "the plan", func(ctx context.Context) (progress, error) {
		plan, err = a.api.Replicas.RecoverShares(ctx, req)
		i, patient := slices.IndexFunc(plan.GetShares(), (*tarnv1.RecoveredShare).GetWaits), time.Since(begun) < restorePatience
		refusal, _ := client.Detail[*tarnv1.Refusal](err)
		switch code := connect.CodeOf(err); {
		case refusal.GetReason() == cause.Failed:
			return progress{}, err
		case code == connect.CodeUnimplemented: // so a leader of 0.9 refuses a host whose storage fails
			return progress{}, fail(exitRefused, "%s cannot receive a recovery", req.GetToHost()).next("`tarn doctor` there says why")
		case code == connect.CodeFailedPrecondition && patient:
			return progress{text: command.ErrorText(err), fraction: -1}, nil
		case code == connect.CodeFailedPrecondition:
			return progress{}, fail(exitUnavailable, "%w", err).next("nothing was changed; repeat the command when that is mended")
		case code == connect.CodeAlreadyExists:
			return progress{}, fail(command.ExitCode(err), "%w", err).next("`tarn recover NAME --from %s` brings its copy back as a new share", req.GetFromHost())
		case i >= 0 && patient:
			return progress{text: plan.GetShares()[i].GetObstacle(), fraction: -1}, nil
		}
		return progress{done: true, text: "ready"}, err
	})
	return plan, err
}

// formerHostsWarning describes the danger from the hosts that had the shares before a recovery.
const formerHostsWarning = `The hosts that had these shares have to stay off, reach the cluster, or be wiped:
  A host that is only cut off may still serve them, and answer at the service addresses that the new host gets.
  A host that boots and reaches a former control plane serves them again.
  Either host stops for good as soon as a node of this cluster answers it.`

// hasFormerHosts reports whether a recovered share takes the place of one that a silent host may still have.
func hasFormerHosts(s *tarnv1.RecoveredShare) bool {
	return len(s.GetRecorded()) == 0 && (len(s.GetGivenUp()) > 0 || s.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_FOUND)
}

func givenUpHosts(plan *tarnv1.Recovery) (names []string) {
	for _, s := range plan.GetShares() {
		for _, place := range s.GetGivenUp() {
			name := hostpool.Host(place)
			names = append(names, name)
		}
	}
	return names
}

// begin asks for confirmation, hands the trees over if root runs the command on their new host, and starts the recovery.
func (c *recoverFlags) begin(ctx context.Context, a *app, own conf.Config, req *tarnv1.RecoverSharesRequest, plan *tarnv1.Recovery) (*tarnv1.Recovery, error) {
	question := "Nothing is overwritten."
	if hosts := givenUpHosts(plan); len(hosts) > 0 {
		question = "Their other replicas are given up. " +
			"Go on only if you have made sure that the hosts which are down are off."
		a.warnOfLiving(ctx, hosts...)
	}
	if slices.ContainsFunc(plan.GetShares(), func(s *tarnv1.RecoveredShare) bool { return len(s.GetNewerCopies()) > 0 }) {
		question += " The later states of other copies, named above, do not come back."
	}
	if err := a.Confirm(ctx, c.Yes, "%s", question); err != nil {
		return nil, err
	}
	host := hostpool.Host(req.GetToHost())
	for _, s := range plan.GetShares() {
		if s.GetGroup() && len(s.GetRecorded()) == 0 && s.GetObstacle() == "" && host == own.Name && os.Geteuid() == 0 {
			if err := rootcmd.HandNewTree(own, s.GetDataset(), treePath(s)); err != nil {
				return nil, err
			}
		}
	}
	req.DryRun, req.Confirmation = false, plan.GetConfirmation()
	a.SetPending("the recovery may have begun", "the same command begins it, or goes on waiting")
	return a.api.Replicas.RecoverShares(ctx, req)
}

func treePath(s *tarnv1.RecoveredShare) string {
	if path := s.GetPath(); strings.HasPrefix(path, "/") {
		return path
	}
	return "/" + s.GetDataset()
}

// incomplete returns the error for a recovery that has not brought all that it was to bring, or nil.
func incomplete(req *tarnv1.RecoverSharesRequest, plan *tarnv1.Recovery) error {
	switch plan.GetVerdict() {
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_COMPLETE:
		return nil
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_OBSTACLE:
		return firstObstacle(plan)
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_MISSING:
		return fail(exitRefused, "the recovery lacks %s", command.SomeOf(missingNames(plan))).next("the lines above have a command for each")
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_ELSEWHERE:
		return fail(exitRefused, "some lost shares are not back").next("import the pools, or run the commands above")
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_NOTHING:
		return fail(exitNotFound, "no share of which %s has a complete copy is lost", req.GetFromHost()).
			next("`tarn recover NAME --from %s` brings one copy back, also beside the active replica", req.GetFromHost())
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_UNLABELLED:
		return fail(exitRefused, "some copies have no description, and may be of lost shares").
			next("run the commands above")
	case tarnv1.RecoveryVerdict_RECOVERY_VERDICT_OFF_INSTANT:
		return fail(exitRefused, "a group with tarn:one_instant does not have the members and names of its moment").
			next("the lines above name them; `tarn recover NAME --from %s --at TIME` gives the tree of that time", req.GetFromHost())
	}
	return fail(exitRefused, "the recovery is not complete").next("a newer tarn says why")
}

func firstObstacle(plan *tarnv1.Recovery) error {
	s := plan.GetShares()[slices.IndexFunc(plan.GetShares(), func(s *tarnv1.RecoveredShare) bool { return s.GetObstacle() != "" })]
	code := exitRefused
	if s.GetWaits() {
		code = exitUnavailable
	}
	return fail(code, "%q is not back: %s", s.GetName(), command.Printable(s.GetObstacle())).next("repeat the command when that is mended")
}

func missingNames(plan *tarnv1.Recovery) (names []string) {
	for _, c := range plan.GetLeft() {
		if c.GetMissing() {
			names = append(names, c.GetName())
		}
	}
	return names
}

// awaitRecovery waits until the shares of a plan are served, and returns their active replicas. A backup ends instead.
func (a *app) awaitRecovery(ctx context.Context, timeout time.Duration, plan *tarnv1.Recovery) (heirs []*tarnv1.Replica, err error) {
	for _, s := range plan.GetShares() {
		if s.GetObstacle() != "" {
			continue
		}
		var heir *tarnv1.Replica
		if a.SetPending("the shares come back all the same", "the same command goes on waiting"); len(s.GetRecorded()) > 0 {
			a.SetPending("the datasets come back all the same", "`tarn list` has them until they have arrived; then repeat the command with --dry-run for the last steps")
		}
		err := a.await(ctx, waitFlags{Timeout: timeout}, fmt.Sprintf("share %q", s.GetName()), func(ctx context.Context) (p progress, err error) {
			if heir, p, err = a.recoveryProgress(ctx, s.GetShareId()); len(s.GetRecorded()) > 0 && connect.CodeOf(err) == connect.CodeNotFound {
				return progress{done: true, text: "has arrived"}, nil
			}
			return p, err
		})
		if err != nil {
			return nil, err
		}
		if len(s.GetRecorded()) == 0 {
			heirs = append(heirs, heir)
		}
	}
	return heirs, nil
}

// recoveryProgress returns the active replica of a share, and how far that and those of its members have come.
func (a *app) recoveryProgress(ctx context.Context, id string) (heir *tarnv1.Replica, p progress, err error) {
	s, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	if err == nil {
		heir, err = a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
	}
	all, parts := []*tarnv1.Replica{heir}, map[string]*tarnv1.Share{id: s}
	if err == nil && s.GetTree() != nil {
		all, parts, err = a.replicasOfMembers(ctx, s, tarnv1.ReplicaState_REPLICA_STATE_ACTIVE)
	}
	p = progress{text: "receives", fraction: -1}
	if err == nil {
		err = a.checkSource(ctx, s, &p)
	}
	for _, r := range all {
		if why := display.ReplicaError(r); why != "" && (p.text == "receives" || !r.GetObserved().GetError().GetRetrying()) {
			p.text = parts[r.GetShareId()].GetName() + ": " + why + unreadableAdvice(r)
		}
		if t := r.GetObserved().GetTransfer(); t != nil {
			p.figures = ", " + transferText(t)
		}
	}
	missing := func(m *tarnv1.Share) bool { return m.GetStatus() != tarnv1.Status_STATUS_AVAILABLE }
	if err == nil && !slices.ContainsFunc(slices.Collect(maps.Values(parts)), missing) && s.GetServing().GetState() == tarnv1.ServingState_SERVING_STATE_SERVED {
		p = progress{done: true, text: "served"}
	} else if s.GetFencing().GetRecoveringFrom() == "" && p.text == "receives" {
		p.text = map[bool]string{false: "has arrived, and is being mounted", true: "has arrived, and is being handed over"}[s.GetServing().GetBackup()]
	}
	return heir, p, err
}
