package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type promoteCmd struct {
	Share string `arg:"" help:"Name, dataset or path of the share or tree."`
	To    string `help:"Host of the copy that takes over, as HOST or HOST#POOL. Defaults to the only copy." placeholder:"HOST"`
	command.YesFlag
	DryRun  bool          `help:"Print the plan, and change nothing."`
	Timeout time.Duration `help:"How long to wait until it is served there." default:"15m"`
	Force   bool          `help:"Go on although the active replica cannot send its last writes, as when its pool is lost. Needs --reason."`
}

// Run prints the plan of a promotion, starts it, and waits until the share is served by its former copy.
func (c *promoteCmd) Run(ctx context.Context, a *app, _ *client.Client) error {
	if node := anyNode(ctx, a.api); node.GetOther().GetSilent() && node.GetWaitsFor() != "" {
		return ownerIsSilent(node.GetOther().GetName(), node.GetOther().GetSignOfLife())
	}
	s, err := a.share(ctx, c.Share)
	if err != nil {
		return err
	}
	if extraspec.IsBackup(s.GetExtraSpecs()) {
		return c.refuseBackup(ctx, a, s)
	}
	if s.GetMemberName() != "" {
		return usage("%s is a member of a tree, which moves as one", c.Share).next("tarn promote %s", shellWord(strings.TrimSuffix(s.GetName(), "/"+s.GetMemberName())))
	}
	all, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetId()})
	if err != nil {
		return err
	}
	to, err := c.target(s, all)
	if err == nil && !isActive(to) {
		err = c.plan(ctx, a, s, to, all)
	} else if err == nil && c.DryRun {
		fmt.Fprintf(a.stderr, "%s has the active replica already\n", display.PlaceAmong(to, all))
	}
	if err != nil || c.DryRun {
		return err
	}
	flags := promoteFlags{waitFlags: waitFlags{Wait: true, Timeout: c.Timeout}, Force: c.Force}
	if c.Force {
		flags.Reason = a.Because
	}
	if _, err := flags.promote(ctx, a, to.GetId()); err != nil {
		return err
	}
	a.PrintResult(to.GetId(), "%s is served by %s", command.Printable(cmp.Or(s.GetName(), s.GetId())), display.PlaceAmong(to, all))
	return nil
}

func (c *promoteCmd) refuseBackup(ctx context.Context, a *app, s *tarnv1.Share) error {
	all, _ := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetId()}) // without them the command names no host
	from := "HOST"
	for _, r := range slices.DeleteFunc(all, isActive) {
		if from == "HOST" || !r.GetOffsite().GetLocal() { // a local copy may have been lost with the source
			from = placeOf(r.GetHost(), from)
		}
	}
	return fail(exitRefused, "%s is a backup, which never moves", c.Share).next("`tarn recover %s --from %s` brings its data back as new datasets", shellWord(c.Share), cmp.Or(c.To, from))
}

// target returns the replica at --to, or else the only one that can be promoted.
func (c *promoteCmd) target(s *tarnv1.Share, all []*tarnv1.Replica) (*tarnv1.Replica, error) {
	copies := slices.DeleteFunc(slices.Clone(all), isActive)
	fit := slices.DeleteFunc(slices.Clone(all), func(r *tarnv1.Replica) bool { return !replicaIsAt(r, c.To) })
	if c.To == "" {
		fit = slices.DeleteFunc(slices.Clone(copies), func(r *tarnv1.Replica) bool { return r.GetOffsite() != nil })
	}
	if len(fit) > 1 && c.To != "" { // HOST means the replica that is no local copy
		fit = slices.DeleteFunc(fit, func(r *tarnv1.Replica) bool { return r.GetOffsite().GetLocal() })
	}
	if len(fit) == 1 {
		return fit[0], nil
	}
	if len(copies) == 0 {
		return nil, fail(exitRefused, "%s has no copy", c.Share).next("tarn replica create %s --to %s --wait", shellWord(c.Share), cmp.Or(c.To, "HOST"))
	}
	var places []string
	for _, r := range copies {
		places = append(places, display.PlaceAmong(r, all))
	}
	if c.To != "" && len(fit) == 0 {
		return nil, fail(exitNotFound, "%s has no copy on %s", c.Share, c.To).next("give --to with one of these: %s", strings.Join(places, ", "))
	}
	return nil, usage("which copy of %s takes over?", command.Printable(s.GetName())).next("give --to with one of these: %s", strings.Join(places, ", "))
}

// check returns the preview of the promotion, or the refusal that it would get. An older node has no preview.
func (c *promoteCmd) check(ctx context.Context, a *app, to *tarnv1.Replica) (*tarnv1.PromotionPreview, error) {
	if c.Force && a.Because == "" {
		return nil, usage("--force needs --reason").next("say why with --reason WHY")
	}
	preview, err := a.api.Replicas.PreviewPromotion(ctx, &tarnv1.GetRequest{Id: to.GetId()})
	obstacle := preview.GetObstacle()
	if c.Force {
		obstacle = preview.GetForcedObstacle()
	}
	switch {
	case connect.CodeOf(err) == connect.CodeUnimplemented && !c.DryRun: // an older node
		return nil, nil
	case obstacle != "":
		return nil, fail(exitRefused, "%s", obstacle).next("`tarn replica list %s` shows its copies", shellWord(c.Share))
	}
	return preview, err
}

// plan prints the steps of the promotion, and asks for confirmation. It refuses a planned one if the owner's host is down.
func (c *promoteCmd) plan(ctx context.Context, a *app, s *tarnv1.Share, to *tarnv1.Replica, all []*tarnv1.Replica) error {
	from := all[max(0, slices.IndexFunc(all, isActive))]
	host, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: from.GetHostId()}) // only operators see hosts
	if host.GetState() == tarnv1.HostState_HOST_STATE_DOWN && !c.Force {
		return ownerIsSilent(host.GetName(), host.GetSignOfLife())
	}
	preview, err := c.check(ctx, a, to)
	if err != nil {
		return err
	}
	a.warnOfLife(preview.GetOwnerSilent().GetSignOfLife())
	old, heir, members := display.PlaceAmong(from, all), display.PlaceAmong(to, all), ""
	if s.GetTree() != nil {
		members = ", with " + command.Plural(int(s.GetMembers()), "member") + ","
	}
	lag, loss := " ("+lagText(to)+")", display.FailoverLoss(preview.GetOwnerSilent().GetBehind(), preview.GetOwnerSilent().GetLoss())
	if loss != "" { // the lag has grown since the owner was lost
		lag = ""
	}
	fmt.Fprintf(a.stderr, "%s%s moves from %s to %s%s:\n", command.Printable(cmp.Or(s.GetName(), s.GetId())), members, old, heir, lag)
	if loss != "" {
		fmt.Fprintf(a.stderr, "  it loses at most %s, and any writes that %s has taken since its last contact\n", loss, old)
	} else if c.Force {
		fmt.Fprintf(a.stderr, "  the writes that %s cannot send any more are lost\n", old)
		if s.GetTree() != nil {
			printInstantPlan(a.stderr, &tarnv1.ReplicatePlan{OneInstant: extraspec.OneInstant(s.GetExtraSpecs())})
		}
	} else {
		fmt.Fprintf(a.stderr, "  %s stops writing, sends its last changes, and becomes the copy; nothing is lost\n", old)
		fmt.Fprintf(a.stderr, "  programs on %s have to close their files in it\n", old)
	}
	if s.GetServiceAddress() == nil && len(s.GetExportLocations()) > 0 {
		fmt.Fprintf(a.stderr, "  NFS clients have to mount it from %s afterwards\n", heir)
	}
	return a.Confirm(ctx, c.Yes || c.DryRun, "Writes pause during the switch.")
}
