package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type takeoverCmd struct {
	yesFlag
	Off     []string      `help:"I have made sure that this server is off. The same as --NAME-is-off; repeatable. Audited." placeholder:"NAME"`
	Reason  string        `help:"Kept in the audit log and with each loss report." placeholder:"WHY"`
	Timeout time.Duration `help:"How long to wait for each step." default:"5m"`
}

var offFlag = regexp.MustCompile(`^--([^=]+)-is-off$`)

// offFlags turns --NAME-is-off into --off=NAME.
func offFlags(args []string) []string {
	args = slices.Clone(args)
	for i := slices.Index(args, "takeover"); i >= 0 && i < len(args); i++ {
		args[i] = offFlag.ReplaceAllString(args[i], "--off=$1")
	}
	return args
}

// Run gives the control plane a majority again, and then moves the shares. It can be repeated.
func (c *takeoverCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	if len(c.Off) == 0 {
		return usage("which server is off?").next("make sure that it is, for one that is only cut off goes on taking writes; then `tarn takeover --%s-is-off`",
			cmp.Or(anyNode(ctx, api).GetOther().GetName(), "NAME"))
	}
	other, err := c.goOnAlone(ctx, a)
	if err != nil {
		return err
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
	if err != nil {
		return err
	}
	return c.awaitServed(ctx, a)
}

// goOnAlone returns the node that the control plane goes on without; nil if it needs to leave none.
func (c *takeoverCmd) goOnAlone(ctx context.Context, a *app) (*tarnv1.OtherNode, error) {
	node, err := a.api.Operator.TakeOver(ctx, &tarnv1.TakeOverRequest{Off: c.Off})
	switch other := node.GetOther(); {
	case err != nil:
		return nil, err
	case other == nil || !c.names(other.GetName()) && !c.names(node.GetName()):
		return nil, nil
	case c.names(node.GetName()) || !other.GetSilent():
		return nil, fail(exitRefused, "%s is not off: its control-plane node answers", strings.Join(c.Off, " or ")).
			next("`tarn replica promote SHARE/HOST --wait` moves a share without loss")
	default:
		fmt.Fprintf(a.stderr, "the control plane goes on without %s, which joins by itself when it is back\n", other.GetName())
		return other, nil
	}
}

func (c *takeoverCmd) names(server string) bool {
	return slices.ContainsFunc(c.Off, func(name string) bool { return strings.EqualFold(name, server) })
}

// hosts are those that were named, or that are on the machine of the other node.
func (c *takeoverCmd) hosts(all []*tarnv1.Host, other *tarnv1.OtherNode) ([]*tarnv1.Host, error) {
	for _, name := range c.Off {
		if !strings.EqualFold(name, other.GetName()) && !slices.ContainsFunc(all, func(h *tarnv1.Host) bool { return strings.EqualFold(name, h.GetName()) }) {
			return nil, fail(exitNotFound, "there is no host %s", name).next("`tarn host list` has their names")
		}
	}
	return slices.DeleteFunc(all, func(h *tarnv1.Host) bool {
		return !c.names(h.GetName()) && !sameMachine(h.GetAddress(), other.GetAddress())
	}), nil
}

// sameMachine compares two host:port. Loopback addresses tell nothing.
func sameMachine(a, b string) bool {
	x, _, _ := net.SplitHostPort(a)
	y, _, _ := net.SplitHostPort(b)
	return x == y && x != "" && x != "localhost" && !net.ParseIP(x).IsLoopback()
}

// move takes over the shares of a host, when the leader has missed it and heard the others.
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
	failover := hostFailover{Reason: cmp.Or(c.Reason, h.GetName()+" is off"), AttestHostIsDown: true, Timeout: c.Timeout}
	failover.Host, failover.Yes = h.GetName(), !a.asks(c.Yes)
	return failover.Run(ctx, a, a.api)
}

// awaitsReport reports that a share may get a successor when another host has reported. A leader of an
// older version does not say which obstacle it has.
func awaitsReport(s *tarnv1.ShareFailover) bool {
	all := s.GetObstacles()
	return s.GetObstacle() != "" && len(all) == 0 ||
		slices.Contains(all, tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_HOST_DOWN) || slices.Contains(all, tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_NOT_REPORTED)
}

// reportPatience is how long a host that was booted may take to report to a new leader.
const reportPatience = time.Minute

// awaitServed waits until every share is served. What is not served after reportPatience has
// another reason.
func (c *takeoverCmd) awaitServed(ctx context.Context, a *app) error {
	a.goesOn("the takeover is complete", "`tarn status` says why the others are not served")
	return a.await(ctx, waitFlags{Timeout: min(c.Timeout, reportPatience)}, "shares", func(ctx context.Context) (progress, error) {
		served, all := 0, 0
		for req := (&tarnv1.ListSharesRequest{AllProjects: true}); ; {
			page, err := a.api.Shares.ListShares(ctx, req)
			for _, s := range page.GetShares() {
				if all++; s.GetServing().GetState() == tarnv1.ServingState_SERVING_STATE_SERVED {
					served++
				}
			}
			if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
				return progress{done: served == all, text: fmt.Sprintf("%d of %d served; `tarn share show SHARE` prints the mount command", served, all), fraction: -1}, err
			}
		}
	})
}
