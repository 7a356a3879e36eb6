package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostCmd struct {
	List     hostList     `cmd:"" help:"List storage hosts."`
	Show     hostShow     `cmd:"" help:"Show one host."`
	Enable   hostEnable   `cmd:"" help:"Allow new replicas on a host again."`
	Disable  hostDisable  `cmd:"" help:"Place no new replicas on a host. Its existing replicas stay."`
	Drain    hostDrain    `cmd:"" help:"Move all replicas of a host to other hosts, for good. For a reboot, see evacuate."`
	Failover hostFailover `cmd:"" help:"Fail over every share that a lost host served."`
	Evacuate hostEvacuate `cmd:"" help:"Move the shares off a host without loss, as before a reboot. Its copies stay."`
	Failback hostFailback `cmd:"" help:"Return the shares that a failover or an evacuation has moved off a host, without loss."`
	Replace  hostReplace  `cmd:"" help:"Move all replicas of a lost or retired host to one other host, and remove it."`
	Remove   hostRemove   `cmd:"" help:"Remove a host that is lost or has no replicas from the cluster."`
	Orphans  hostOrphans  `cmd:"" help:"Datasets on hosts that no longer belong to a replica; operators only."`
}

var hostView = view[*tarnv1.Host]{
	id:  (*tarnv1.Host).GetId,
	key: []string{"NAME"},
	list: []column[*tarnv1.Host]{
		{"ID", (*tarnv1.Host).GetId},
		{"NAME", (*tarnv1.Host).GetName},
		{"ZONE", (*tarnv1.Host).GetAvailabilityZone},
		{"STATE", display.HostState},
		{"ADMIN STATE", display.AdminState},
		{"REPLICAS", func(h *tarnv1.Host) string { return fmt.Sprint(h.GetReplicaCount()) }},
		{"POOLS", func(h *tarnv1.Host) string { return poolNames(h, ",") }},
		{"ADDRESS", hostAddress},
	},
	detail: []column[*tarnv1.Host]{
		{"ID", (*tarnv1.Host).GetId},
		{"Name", (*tarnv1.Host).GetName},
		{"Zone", (*tarnv1.Host).GetAvailabilityZone},
		{"State", func(h *tarnv1.Host) string { return enumText(h.GetState()) }},
		{"Unreachable since", func(h *tarnv1.Host) string { return stampText(h.GetUnreachableAt()) }},
		{"Refused", sentence(refusedText)},
		{"Admin state", display.AdminState},
		{"Reason", (*tarnv1.Host).GetDisabledReason},
		{"Not in force yet", heldText},
		{"Drain waits for", sentence(func(h *tarnv1.Host) string { return strings.Join(h.GetDrainBlockers(), "\n") })},
		{"Replicas", func(h *tarnv1.Host) string { return fmt.Sprint(h.GetReplicaCount()) }},
		{"Pools", func(h *tarnv1.Host) string { return poolNames(h, "\n") }},
		{"Address", hostAddress},
		{"Backend", (*tarnv1.Host).GetBackend},
		{"Version", (*tarnv1.Host).GetVersion},
		{"Fence class", sentence(display.Fence)},
		{"Another life", anotherLifeText},
		{"Capabilities", func(h *tarnv1.Host) string { return mapText(h.GetCapabilities()) }},
		{"Last report", func(h *tarnv1.Host) string { return stampText(h.GetLastReportAt()) }},
		{"Created", func(h *tarnv1.Host) string { return stampText(h.GetCreatedAt()) }},
	},
}

func refusedText(h *tarnv1.Host) string {
	r := h.GetRefused()
	if r == nil {
		return ""
	}
	return "at " + stampText(r.GetAt()) + ": " + r.GetReason()
}

// anotherLifeText returns a notice if a clone of the host's machine was seen running under the same
// identity.
func anotherLifeText(h *tarnv1.Host) string {
	if h.GetAnotherLifeAt() == nil {
		return ""
	}
	return "a copy of this machine has stopped serving; last heard of " + stampText(h.GetAnotherLifeAt())
}

// heldText lists the configured settings of a host that are not in effect yet, each with the step that
// must come first.
func heldText(h *tarnv1.Host) string {
	var lines []string
	for _, s := range h.GetHeldSettings() {
		lines = append(lines, fmt.Sprintf("%s stays %q, configured is %q; first %s", s.GetKey(), s.GetInForce(), s.GetConfigured(), s.GetFirst()))
	}
	return strings.Join(lines, "\n")
}

func poolNames(h *tarnv1.Host, separator string) string {
	names := make([]string, len(h.GetPools()))
	for i, p := range h.GetPools() {
		names[i] = p.GetName()
		if zone := p.GetAvailabilityZone(); zone != "" && zone != h.GetAvailabilityZone() {
			names[i] += " (zone " + zone + ")"
		}
	}
	return strings.Join(names, separator)
}

type hostList struct {
	watchFlags
	Stale            bool   `help:"Let any node answer from its local state, which may be out of date."`
	AvailabilityZone string `name:"availability-zone" aliases:"zone,az" help:"List only this availability zone."`
	State            string `help:"List only hosts in this state: up or down."`
}

func (c *hostList) Run(ctx context.Context, a *app, api *client.Client) error {
	state, err := parseEnum[tarnv1.HostState]("--state", c.State)
	if err != nil {
		return err
	}
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		answer, err := api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{
			Consistency: pageFlags{Stale: c.Stale}.consistency(), AvailabilityZone: c.AvailabilityZone, State: state,
		})
		if err != nil {
			return err
		}
		list := answer.GetHosts()
		if !a.Quiet { // refused hosts have no id that other commands accept
			list = append(list, answer.GetRefusedHosts()...)
		}
		return hostView.printList(a, w, list)
	})
}

type hostArg struct {
	Host string `arg:"" help:"Name or id of the host."`
}

type hostShow struct {
	watchFlags
	hostArg
}

func (c *hostShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return hostView.watchOne(ctx, a, c.watchFlags, c.Host, api.Hosts.GetHost)
}

type hostEnable struct{ hostArg }

func (c *hostEnable) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.hostID(ctx, c.Host)
	if err != nil {
		return err
	}
	h, err := api.Hosts.EnableHost(ctx, &tarnv1.GetRequest{Id: id})
	return hostView.printChange(a, h, err, "host "+h.GetName()+" takes new replicas")
}

type hostDisable struct {
	hostArg
	Reason string `help:"Reason, which tarn host show displays." default:"disabled by an operator"`
}

func (c *hostDisable) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.hostID(ctx, c.Host)
	if err != nil {
		return err
	}
	h, err := api.Hosts.DisableHost(ctx, &tarnv1.DisableHostRequest{Id: id, Reason: c.Reason})
	return hostView.printChange(a, h, err, "host "+h.GetName()+" takes no new replicas; those that it has stay", "Reason")
}

type hostDrain struct {
	waitFlags
	hostArg
	Reason       string `help:"Reason, which tarn host show displays." default:"drained by an operator"`
	EndAddresses bool   `help:"Also move shares into a subnet where they lose their service address."`
	DryRun       bool   `help:"Print where each replica would go and what would block the drain, and change nothing."`
}

func (c *hostDrain) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.hostID(ctx, c.Host)
	if err != nil {
		return err
	}
	req := &tarnv1.DisableHostRequest{Id: id, Reason: c.Reason, EndAddresses: c.EndAddresses, DryRun: true}
	h, err := api.Hosts.DrainHost(ctx, req)
	if c.DryRun {
		if err != nil {
			return err
		}
		return c.printPlan(a, h)
	}
	a.warnOfMoves(h.GetDrainMoves())
	req.DryRun = false
	if h, err = api.Hosts.DrainHost(ctx, req); err != nil {
		return err
	}
	if c.Wait {
		if h, err = a.awaitDrained(ctx, c.waitFlags, h); err != nil {
			return err
		}
	}
	return hostView.printDone(a, h, "host "+h.GetName()+doneText(h.GetReplicaCount() == 0, "drained"), "Drain waits for")
}

// printPlan prints the result of a dry run. It fails if the drain would need an operator.
func (c *hostDrain) printPlan(a *app, h *tarnv1.Host) error {
	plan := fmt.Sprintf("host %s would take no new replicas. Its %s would be made anew elsewhere and deleted here; active ones move by a promotion",
		h.GetName(), command.Plural(int(h.GetReplicaCount()), "replica"))
	if err := hostView.printDone(a, h, plan, "Drain waits for"); err != nil {
		return err
	}
	if a.ForPeople() && len(h.GetDrainMoves()) > 0 {
		if err := moveView.printList(a, a.stdout, h.GetDrainMoves()); err != nil {
			return err
		}
	}
	if len(h.GetDrainObstacles()) > 0 || slices.ContainsFunc(h.GetDrainMoves(), isBlocked) {
		code := exitRefused
		if c.Wait { // the command would time out
			code = exitUnavailable
		}
		return fail(code, "the drain of %s would not end without an operator", h.GetName()).next("do what the plan says; then repeat the command")
	}
	return nil
}

func (a *app) awaitDrained(ctx context.Context, flags waitFlags, h *tarnv1.Host) (*tarnv1.Host, error) {
	total := max(h.GetReplicaCount(), 1)
	a.SetPending("the drain goes on", "`tarn host enable "+h.GetName()+"` stops it, the same command goes on waiting")
	err := a.await(ctx, flags, "drain of "+h.GetName(), func(ctx context.Context) (progress, error) {
		var err error
		if h, err = a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: h.GetId()}); err != nil {
			return progress{}, err
		}
		return drainProgress(h, total), nil
	})
	return h, err
}

// drainProgress describes the drain of a host that had total replicas.
func drainProgress(h *tarnv1.Host, total int32) progress {
	left := h.GetReplicaCount()
	text := command.Plural(int(left), "replica") + " left"
	if blockers := h.GetDrainBlockers(); len(blockers) > 0 {
		text += "; " + command.Printable(blockers[0])
	}
	return progress{done: left == 0, text: text, fraction: 1 - float64(left)/float64(total)}
}

type hostRemove struct {
	hostArg
	command.YesFlag
	AttestHostIsDown bool   `help:"Attest that you have made sure that the host is off, to free the service addresses that it may still have. This is recorded in the audit log."`
	Reason           string `help:"With --attest-host-is-down: how you have made sure." placeholder:"WHY"`
}

// warnOfForgotten warns if the host has orphans or divergent copies. They may be the only copies of their data, and tarn
// stops listing them once the host is removed. It returns their number.
func (a *app) warnOfForgotten(ctx context.Context, id, name string) (n int, _ error) {
	orphans, err := a.api.Replicas.ListUnknownReplicas(ctx, &tarnv1.ListUnknownReplicasRequest{})
	if err != nil {
		return 0, err
	}
	copies, err := a.api.Replicas.ListDivergentCopies(ctx, &tarnv1.ListDivergentCopiesRequest{AllProjects: true})
	if err != nil {
		return 0, err
	}
	for _, u := range orphans.GetUnknownReplicas() {
		if u.GetHostId() == id {
			n++
		}
	}
	for _, d := range copies.GetDivergentCopies() {
		if d.GetHostId() == id {
			n++
		}
	}
	if n == 0 {
		return 0, nil
	}
	fmt.Fprintf(a.stderr, "host %s keeps %s that may be nowhere else, in `tarn host orphans list` and `tarn replica divergent list --all` for as long as it is not removed\n",
		name, command.Plural(n, "dataset"))
	return n, nil
}

// remove removes a host without replicas. It attests only if the cluster asks for that.
func (c *hostRemove) remove(ctx context.Context, api *client.Client, id string) error {
	_, err := api.Hosts.RemoveHost(ctx, &tarnv1.GetRequest{Id: id})
	refusal, _ := client.Detail[*tarnv1.Refusal](err)
	switch needed := refusal.GetReason() == cause.NeedsConsent; {
	case needed && c.AttestHostIsDown:
		_, err = api.Hosts.RemoveLostHost(ctx, &tarnv1.RemoveLostHostRequest{Id: id, AttestHostIsDown: true, Reason: c.Reason})
	case needed:
		return fail(exitRefused, "%w", err).next("switch it off, then `tarn host remove %s --attest-host-is-down --reason WHY`", c.Host)
	case connect.CodeOf(err) == connect.CodeFailedPrecondition:
		return fail(exitRefused, "%w", err).next("`tarn host drain %s --wait` moves its replicas", c.Host)
	}
	return err
}

func (c *hostRemove) Run(ctx context.Context, a *app, api *client.Client) error {
	if c.AttestHostIsDown && c.Reason == "" {
		return usage("--attest-host-is-down needs --reason").next("say with --reason WHY how you have made sure")
	}
	id, err := a.hostID(ctx, c.Host)
	if err != nil {
		return err
	}
	alive := c.AttestHostIsDown && a.warnOfLiving(ctx, id)
	kept, err := a.warnOfForgotten(ctx, id, c.Host)
	if kept > 0 || alive && err == nil {
		err = a.Confirm(ctx, c.Yes, "This removes the host; what is on its disks stays there.")
	}
	if err != nil {
		return err
	}
	if err := c.deleteLostReplicas(ctx, a, id); err != nil {
		return err
	}
	if err := c.remove(ctx, api, id); err != nil {
		return err
	}
	a.PrintResult(id, "host %s removed", c.Host)
	return nil
}

var poolView = view[*tarnv1.PoolView]{
	id: func(p *tarnv1.PoolView) string { return p.GetPool().GetFullName() },
	list: []column[*tarnv1.PoolView]{
		{"POOL", func(p *tarnv1.PoolView) string { return p.GetPool().GetFullName() }},
		{"ZONE", (*tarnv1.PoolView).GetAvailabilityZone},
		{"STATE", func(p *tarnv1.PoolView) string { return enumText(p.GetState()) }},
		{"ADMIN STATE", func(p *tarnv1.PoolView) string { return enumText(p.GetAdminState()) }},
		{"HEALTH", func(p *tarnv1.PoolView) string { return p.GetPool().GetHealth() }},
		{"DOMAIN", func(p *tarnv1.PoolView) string { return p.GetPool().GetReplicationDomain() }},
		{"TOTAL", func(p *tarnv1.PoolView) string { return gibText(p.GetPool().GetTotalCapacityGib()) }},
		{"FREE", func(p *tarnv1.PoolView) string { return gibText(p.GetPool().GetFreeCapacityGib()) }},
		{"PROVISIONED", func(p *tarnv1.PoolView) string { return gibText(p.GetPool().GetProvisionedCapacityGib()) }},
		{"RESERVATIONS", reservationsText},
	},
}

// reservationsText returns the empty space that reservations keep in a pool.
func reservationsText(p *tarnv1.PoolView) string {
	if r := p.GetPool().GetReservations(); r != nil {
		return bytesText(r.GetUnusedBytes())
	}
	return "-"
}

func gibText(gib float64) string { return fmt.Sprintf("%.1f GiB", gib) }

type poolCmd struct {
	List  poolList           `cmd:"" help:"List pools."`
	Eject local.PoolEjectCmd `cmd:"" help:"Bring a pool of this machine that has only copies, such as a USB disk, up to date, and export it."`
}

type poolList struct {
	watchFlags
	Stale     bool   `help:"Let any node answer from its local state, which may be out of date."`
	ShareType string `help:"List only pools that can hold a share of this type."`
}

func (c *poolList) Run(ctx context.Context, a *app, api *client.Client) error {
	return poolView.watchList(ctx, a, c.watchFlags, func(ctx context.Context) ([]*tarnv1.PoolView, error) {
		answer, err := api.Hosts.ListPools(ctx, &tarnv1.ListPoolsRequest{
			Consistency: pageFlags{Stale: c.Stale}.consistency(), ShareType: c.ShareType,
		})
		return answer.GetPools(), err
	})
}
