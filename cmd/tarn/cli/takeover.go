package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	"tarn/internal/machine"
	tarnv1 "tarn/proto/tarn/v1"
)

type takeoverCmd struct {
	command.YesFlag
	Off            []string      `help:"Attest that you have made sure that this server is off; the same as --NAME-is-off. Repeatable; audited." placeholder:"NAME"`
	IgnoreOpenPort bool          `help:"Go on although that server accepts connections, as when another machine has its address now."`
	Reason         string        `help:"Reason, which is recorded in the audit log and in each loss report." placeholder:"WHY"`
	Newest         bool          `help:"Each member of a tree goes on from its own newest state, and not from the last instant of all. A database may then not start."`
	DryRun         bool          `help:"Print the plan, and change nothing."`
	Timeout        time.Duration `help:"How long to wait for each step." default:"5m"`
}

var offFlag = regexp.MustCompile(`^--([^=]+)-is-off$`)

// expandOffFlags returns a copy of args in which takeover's --NAME-is-off is replaced by --off=NAME.
func expandOffFlags(args []string) []string {
	args = slices.Clone(args)
	for i := slices.Index(args, "takeover"); i >= 0 && i < len(args); i++ {
		args[i] = offFlag.ReplaceAllString(args[i], "--off=$1")
	}
	return args
}

// Run restores the control plane's majority and then fails over the shares of the servers that are
// off. It can be repeated.
func (c *takeoverCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	if len(c.Off) == 0 {
		other := anyNode(ctx, api).GetOther()
		a.warnOfLife(other.GetSignOfLife())
		return usage("which server is off?").next("make sure that it is, for one that is only cut off goes on taking writes; then `tarn takeover --%s-is-off`",
			cmp.Or(other.GetName(), "NAME"))
	}
	slices.Sort(c.Off)
	c.Off = slices.CompactFunc(c.Off, strings.EqualFold)
	node, other, err := c.continueWithoutPeer(ctx, a)
	if err != nil {
		return err
	}
	if c.DryRun && node.GetWaitsFor() != "" {
		return c.planWithoutLeader(ctx, a, other)
	}
	all, err := api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	if err != nil {
		return err
	}
	off, err := c.hosts(all.GetHosts(), other)
	if err != nil {
		return err
	}
	for _, h := range off {
		err = errors.Join(err, c.move(ctx, a, h))
	}
	if err != nil || c.DryRun {
		return err
	}
	return c.awaitServed(ctx, a)
}

// continueWithoutPeer asks a control-plane node to continue without the one that is off, and returns
// both. other is nil if no node has to be excluded.
func (c *takeoverCmd) continueWithoutPeer(ctx context.Context, a *app) (node *tarnv1.ControlNode, other *tarnv1.OtherNode, err error) {
	call := a.api.Operator.TakeOver
	if c.DryRun {
		call = a.api.Operator.CheckTakeOver
	}
	node, err = call(ctx, &tarnv1.TakeOverRequest{Off: c.Off, IgnoreOpenPort: c.IgnoreOpenPort})
	switch other = node.GetOther(); {
	case err != nil:
		return nil, nil, err
	case workflow.AnsweringServer(node, c.Off) != "":
		return nil, nil, nodeAnswers(workflow.AnsweringServer(node, c.Off))
	case other == nil || !c.isNamed(other.GetName()):
		return node, nil, nil
	}
	verb := "goes"
	if c.DryRun {
		verb = "would go"
	}
	fmt.Fprintf(a.stderr, "the control plane %s on without %s, which joins by itself when it is back\n", verb, other.GetName())
	return node, other, nil
}

func nodeAnswers(server string) error {
	return fail(exitRefused, "%s is not off: its control-plane node answers", server).
		next("`tarn promote SHARE --to HOST` moves a share without loss. If its agent has stopped, first run `systemctl start tarn-agent` there")
}

func (c *takeoverCmd) isNamed(server string) bool {
	return slices.ContainsFunc(c.Off, func(name string) bool { return strings.EqualFold(name, server) })
}

// hosts returns the hosts that --off names, and those on the machine of the excluded node other.
func (c *takeoverCmd) hosts(all []*tarnv1.Host, other *tarnv1.OtherNode) ([]*tarnv1.Host, error) {
	for _, name := range c.Off {
		if !strings.EqualFold(name, other.GetName()) && !slices.ContainsFunc(all, func(h *tarnv1.Host) bool { return strings.EqualFold(name, h.GetName()) }) {
			return nil, fail(exitNotFound, "there is no host %s", name).next("`tarn host list` has their names")
		}
	}
	return slices.DeleteFunc(all, func(h *tarnv1.Host) bool {
		return !c.isNamed(h.GetName()) && !machine.Has(h, other.GetAddress())
	}), nil
}

// move fails over the shares of host h. It first waits until the leader considers h silent and has the
// other hosts' reports.
func (c *takeoverCmd) move(ctx context.Context, a *app, h *tarnv1.Host) error {
	begun, longest := time.Now(), time.Duration(0)
	err := a.await(ctx, waitFlags{Timeout: c.Timeout}, "host "+h.GetName(), func(ctx context.Context) (progress, error) {
		lost, err := a.api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: h.GetId()})
		heard := lost.GetSilentFor().AsDuration() < longest
		longest = lost.GetSilentFor().AsDuration()
		unknown := slices.ContainsFunc(lost.GetShares(), awaitsReport)
		done := heard || lost.GetSilent() && (!unknown || time.Since(begun) > reportPatience)
		return progress{done: done, text: "waiting for the reports of all hosts", fraction: -1}, err
	})
	if err != nil {
		return err
	}
	failover := hostFailover{hostArg{h.GetName()}, failoverFlags{
		Yes:              !a.WillAsk(c.Yes),
		Reason:           cmp.Or(c.Reason, h.GetName()+" is off"),
		AttestHostIsDown: true,
		Newest:           c.Newest,
		DryRun:           c.DryRun,
		Timeout:          c.Timeout,
	}}
	return failover.Run(ctx, a, a.api)
}

// awaitsReport reports whether a share might become eligible for failover once another host has reported.
func awaitsReport(s *tarnv1.ShareFailover) bool {
	return slices.Contains(s.GetObstacles(), tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_HOST_DOWN) ||
		slices.Contains(s.GetObstacles(), tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_NOT_REPORTED)
}

// reportPatience is how long a freshly booted host may take to report to a new leader.
const reportPatience = time.Minute

// awaitServed waits until every share is served, for at most reportPatience. A share that is not
// served by then has a problem unrelated to the takeover.
func (c *takeoverCmd) awaitServed(ctx context.Context, a *app) error {
	a.SetPending("the takeover is complete", "`tarn status` says why the others are not served")
	return a.await(ctx, waitFlags{Timeout: min(c.Timeout, reportPatience)}, "shares", func(ctx context.Context) (progress, error) {
		req := &tarnv1.ListSharesRequest{AllProjects: true}
		all, err := client.All(ctx, a.api.Shares.ListShares, req, (*tarnv1.ListSharesResponse).GetShares)
		all = slices.DeleteFunc(all, func(s *tarnv1.Share) bool { return s.GetServing().GetBackup() })
		served := 0
		for _, s := range all {
			if s.GetServing().GetState() == tarnv1.ServingState_SERVING_STATE_SERVED {
				served++
			}
		}
		text := fmt.Sprintf("%d of %d served; `tarn share show SHARE` prints the mount command", served, len(all))
		return progress{done: served == len(all), text: text, fraction: -1}, err
	})
}
