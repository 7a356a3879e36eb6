package cli

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	"tarn/internal/asof"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type offsiteCmd struct {
	List     local.OffsiteListCmd     `cmd:"" help:"On the off-site host: list its shares, their states, the control-plane backups, and the orders that wait."`
	Mount    offsiteMount             `cmd:"" help:"On the off-site host: mount a state of a share, or of a whole tree, read-only."`
	Unmount  local.OffsiteUnmountCmd  `cmd:"" help:"On the off-site host: unmount such a state."`
	Wait     local.OffsiteWaitCmd     `cmd:"" help:"On the off-site host: wait until its copies have caught up since it started."`
	Release  local.OffsiteReleaseCmd  `cmd:"" help:"On the off-site host: carry out the orders that wait for the hold time."`
	Notify   local.OffsiteNotifyCmd   `cmd:"" help:"On the off-site host: say where it tells that home is silent, or has ordered a deletion."`
	Take     local.OffsiteTakeCmd     `cmd:"" help:"On the off-site host: offer a copy that another tool has made, so that a new replica continues from it."`
	GiveBack local.OffsiteGiveBackCmd `cmd:"" help:"On the off-site host: give the offers of a copy their former names and properties."`
	Recover  offsiteRecover           `cmd:"" help:"At home, after a disaster: bring the lost shares back from an off-site host."`
}

type offsiteMount struct {
	Share string `arg:"" help:"Name or id of the share, or of a group."`
	Dir   string `arg:"" type:"path" help:"Empty or new directory."`
	At    moment `help:"Mount the newest state at or before this time: ${times}." placeholder:"TIME"`
	consistentFlag
}

func (c *offsiteMount) Run(ctx context.Context, a *local.App) error {
	c.warnIfNamed(a.App, c.At)
	q := asof.Query{Consistent: c.Consistent}
	if c.At.Timestamp != nil || c.Consistent && c.At.name == "" {
		q.At = c.At.orNow()
	}
	return local.MountOffsite(ctx, a, c.Share, c.Dir, q, c.At.name)
}

// offsiteFlags are the settings of a replica that may be away.
type offsiteFlags struct {
	RPO       string `name:"rpo" help:"Off-site and local copies: how far the replica may be behind, up to 30d. Defaults to 24h." placeholder:"DURATION"`
	Hours     string `help:"Off-site and local copies: when it receives, by its host's clock and time zone, as in 22:00-06:00; or always." placeholder:"FROM-TO"`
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
