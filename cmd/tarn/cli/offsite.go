package cli

import (
	"cmp"
	"context"
	"fmt"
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
	"tarn/controlplane/workflow"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type offsiteCmd struct {
	List    local.OffsiteListCmd    `cmd:"" help:"On the off-site host: list its shares, their states and backups, and the orders that wait."`
	Mount   offsiteMount            `cmd:"" help:"On the off-site host: mount a state of a share read-only."`
	Unmount local.OffsiteUnmountCmd `cmd:"" help:"On the off-site host: unmount such a state."`
	Release local.OffsiteReleaseCmd `cmd:"" help:"On the off-site host: carry out the orders that wait for the hold time."`
	Notify  local.OffsiteNotifyCmd  `cmd:"" help:"On the off-site host: say where it tells that home is silent, or has ordered a deletion."`
	Recover offsiteRecover          `cmd:"" help:"At home, after a disaster: bring the lost shares back from an off-site host."`
}

type offsiteMount struct {
	Share string `arg:"" help:"Name or id of the share."`
	Dir   string `arg:"" type:"path" help:"Empty or new directory."`
	At    moment `help:"Mount the newest state at or before this time: RFC 3339, '2026-12-26 14:00' or '3h ago'." placeholder:"TIME"`
}

func (c *offsiteMount) Run(ctx context.Context, a *local.App) error {
	var at time.Time
	if c.At.Timestamp != nil {
		at = c.At.AsTime()
	}
	return local.MountOffsite(ctx, a, c.Share, c.Dir, at)
}

// offsiteFlags are the settings of a replica that may be away.
type offsiteFlags struct {
	RPO       string `name:"rpo" help:"Off-site and local copies: how far the replica may be behind, up to 30d. Defaults to 24h." placeholder:"DURATION"`
	Hours     string `help:"Off-site and local copies: when it receives, by its host's clock, as in 22:00-06:00; or always." placeholder:"FROM-TO"`
	RateLimit string `help:"Off-site and local copies: bytes per second, as in 2M; 0 selects the share's limit." placeholder:"RATE"`
}

func (f offsiteFlags) given() bool { return f != offsiteFlags{} }

// over returns the settings old with the changes of the flags. old may be nil, and stays nil without flags.
func (f offsiteFlags) over(old *tarnv1.Offsite) (out *tarnv1.Offsite, err error) {
	if !f.given() {
		return old, nil
	}
	out = cmp.Or(proto.CloneOf(old), &tarnv1.Offsite{})
	if f.RPO != "" {
		rpo, err := parseSpan(f.RPO)
		if out.Rpo = durationpb.New(rpo); err != nil || rpo < time.Second || rpo > extraspec.MaxOffsiteRPO {
			return nil, usage("--rpo %s must be a time from 1s to 30d, as in 24h", f.RPO)
		}
	}
	if strings.EqualFold(f.Hours, "always") {
		out.Hours = ""
	} else if f.Hours != "" {
		hours, err := extraspec.ParseHours(f.Hours)
		if out.Hours = hours.String(); err != nil {
			return nil, usage("--hours %s %w", f.Hours, err)
		}
	}
	if f.RateLimit != "" {
		if out.RateLimit, err = extraspec.ParseRate(plainRate(f.RateLimit)); err != nil {
			return nil, usage("--rate-limit %s %w", f.RateLimit, err)
		}
	}
	return out, nil
}

func (f offsiteFlags) apply(ctx context.Context, api *client.Client, r *tarnv1.Replica) (*tarnv1.Replica, error) {
	settings, err := f.over(r.GetOffsite())
	if err != nil {
		return nil, err
	}
	return api.Replicas.SetReplicaOffsite(ctx, &tarnv1.SetReplicaOffsiteRequest{Id: r.GetId(), Offsite: settings})
}

func hostAddress(h *tarnv1.Host) string {
	if h.GetOffsite() {
		return "off-site"
	}
	return h.GetAddress()
}

func offsiteText(r *tarnv1.Replica) string {
	o := r.GetOffsite()
	if o == nil {
		return ""
	}
	text := "RPO " + display.Duration(o.GetRpo()) + ", receives " + cmp.Or(o.GetHours(), "at any time")
	if o.GetLocal() {
		text = "a local copy, which is lost with its host; " + text
	}
	if o.GetRateLimit() > 0 {
		text += ", at most " + bytesText(o.GetRateLimit()) + "/s"
	}
	return text
}

type offsiteRecover struct {
	command.YesFlag
	From    string        `arg:"" help:"The off-site host, as HOST or HOST#POOL."`
	Shares  []string      `arg:"" optional:"" help:"Names or ids of shares and groups. Defaults to all that are lost."`
	To      string        `help:"Host for the shares, as HOST or HOST#POOL. Defaults to this machine." placeholder:"HOST"`
	Timeout time.Duration `help:"How long to wait for the data." default:"720h"`
}

// Run starts the recovery of each lost share, and waits until all are served. Repeating it goes on waiting.
func (c *offsiteRecover) Run(ctx context.Context, a *app, api *client.Client) error {
	if own, err := agent.LoadConfig(install.AgentFile); err == nil {
		c.To = cmp.Or(c.To, own.Name)
	}
	if c.To == "" {
		return usage("this machine is no storage host").next("name one with --to")
	}
	lost, names, err := c.findLost(ctx, a)
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		return fail(exitNotFound, "no share of which %s has a complete copy is lost", c.From).
			next("a share that was deleted needs an earlier backup: `tarn offsite list` on that host names it, and `tarn restore` takes it")
	}
	err = a.Confirm(ctx, c.Yes, "This brings %s back to %s. Their other replicas are given up: make sure that the hosts which are down stay off.", strings.Join(names, ", "), c.To)
	var heirs []*tarnv1.Replica
	for i := 0; err == nil && i < len(lost); i++ {
		var heir *tarnv1.Replica
		heir, err = api.Replicas.RecoverReplica(ctx, &tarnv1.RecoverReplicaRequest{Id: lost[i].GetId(), Host: c.To})
		heirs = append(heirs, heir)
		a.SetPending("the shares come back all the same", "the same command goes on waiting")
	}
	for i := 0; err == nil && i < len(heirs); i++ {
		heirs[i], err = a.awaitRecovered(ctx, c.Timeout, heirs[i].GetId(), names[i])
	}
	if err != nil {
		return err
	}
	return replicaView.printList(a, a.stdout, heirs)
}

// findLost returns, for each lost share or group, its replica on the off-site host and its name.
func (c *offsiteRecover) findLost(ctx context.Context, a *app) (lost []*tarnv1.Replica, names []string, err error) {
	name, pool, _ := strings.Cut(c.From, "#")
	host, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
	if err != nil {
		return nil, nil, err
	}
	if !host.GetOffsite() {
		return nil, nil, usage("%s is no off-site host", name).next("`tarn host list` shows those that are")
	}
	unfit := func(r *tarnv1.Replica) bool {
		return r.GetHostId() != host.GetId() || r.GetLaunchedAt() == nil || pool != "" && r.GetPool() != pool
	}
	shares, err := c.shareIDs(ctx, a, host, unfit)
	for i := 0; err == nil && i < len(shares); i++ {
		var s *tarnv1.Share
		var from *tarnv1.Replica
		if s, err = a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: shares[i]}); err == nil && (s.GetMemberName() == "" || len(c.Shares) > 0) {
			from, err = c.awaitReports(ctx, a, s, unfit)
		}
		if from != nil {
			lost, names = append(lost, from), append(names, fmt.Sprintf("%q", cmp.Or(s.GetName(), s.GetId())))
		}
	}
	return lost, names, err
}

// shareIDs returns the shares that were named, or else all that have a fit replica on the host.
func (c *offsiteRecover) shareIDs(ctx context.Context, a *app, host *tarnv1.Host, unfit func(*tarnv1.Replica) bool) (ids []string, err error) {
	for _, name := range c.Shares {
		id, err := a.shareID(ctx, name)
		if ids = append(ids, id); err != nil {
			return nil, err
		}
	}
	if len(ids) == 0 {
		var all []*tarnv1.Replica
		all, err = workflow.ReplicasOn(ctx, a.api, host)
		for _, r := range slices.DeleteFunc(all, unfit) {
			ids = append(ids, r.GetShareId())
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(ids))), err
}

// restorePatience is how long hosts may take to report after a restore.
const restorePatience = 2 * time.Minute

// awaitReports returns the newest fit replica of a share once its hosts have reported. It returns nil if the share is
// not lost and was not named.
func (c *offsiteRecover) awaitReports(ctx context.Context, a *app, s *tarnv1.Share, unfit func(*tarnv1.Replica) bool) (from *tarnv1.Replica, err error) {
	err = a.await(ctx, waitFlags{Timeout: restorePatience}, "share "+cmp.Or(s.GetName(), s.GetId()), func(ctx context.Context) (progress, error) {
		list, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, ShareId: s.GetId()})
		fit := slices.DeleteFunc(list.GetReplicas(), unfit)
		if err != nil || len(fit) == 0 {
			return progress{}, cmp.Or[error](err, fail(exitNotFound, "%s has no complete copy of share %q", c.From, s.GetName()))
		}
		newest := slices.MaxFunc(fit, func(a, b *tarnv1.Replica) int {
			return a.GetObserved().GetHeadCreatedAt().AsTime().Compare(b.GetObserved().GetHeadCreatedAt().AsTime())
		})
		switch from, err = a.api.Replicas.RecoverReplica(ctx, &tarnv1.RecoverReplicaRequest{Id: newest.GetId(), Host: c.To, DryRun: true}); {
		case connect.CodeOf(err) == connect.CodeFailedPrecondition:
			return progress{text: command.ErrorText(err), fraction: -1}, nil
		case connect.CodeOf(err) == connect.CodeAlreadyExists && len(c.Shares) == 0:
			return progress{done: true, text: "is not lost"}, nil
		}
		return progress{done: true, text: "is lost"}, err
	})
	if command.ExitCode(err) == exitUnavailable {
		return nil, fail(exitUnavailable, "%w", err).next("nothing was changed; to go on without this share, name the others")
	}
	return from, err
}

// awaitRecovered waits until the new active replica of a share serves.
func (a *app) awaitRecovered(ctx context.Context, timeout time.Duration, id, name string) (r *tarnv1.Replica, err error) {
	err = a.await(ctx, waitFlags{Timeout: timeout}, "share "+name, func(ctx context.Context) (progress, error) {
		if r, err = a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return progress{}, err
		}
		if r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
			return progress{done: true, text: "served, with the state of " + localText(r.GetHeadCreatedAt())}, nil
		}
		return progress{text: cmp.Or(display.ReplicaError(r), "receives"), figures: transferText(r.GetObserved().GetTransfer()), fraction: -1}, nil
	})
	return r, err
}
