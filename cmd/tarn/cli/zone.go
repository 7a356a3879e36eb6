package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type zoneCmd struct {
	List     zoneList     `cmd:"" help:"List the zones with their hosts, shares and room, and the shares that would be lost with each."`
	Failover zoneFailover `cmd:"" help:"Fail over every share that a lost zone served. With --dry-run it also says what the loss of a living zone would cost."`
	Evacuate zoneEvacuate `cmd:"" help:"Move the shares out of a zone without loss, for maintenance or a drill. The copies stay."`
	Failback zoneFailback `cmd:"" help:"Return the shares that a failover or an evacuation has moved out of a zone, without loss."`
}

type zoneArg struct {
	Zone string `arg:"" help:"Name of the zone."`
}

var zoneView = view[*tarnv1.Zone]{
	id: (*tarnv1.Zone).GetName,
	list: []column[*tarnv1.Zone]{
		{"ZONE", (*tarnv1.Zone).GetName},
		{"HOSTS", zoneHostsText},
		{"SHARES", func(z *tarnv1.Zone) string { return fmt.Sprint(z.GetShares()) }},
		{"COPIES", func(z *tarnv1.Zone) string { return fmt.Sprint(z.GetCopies()) }},
		{"AWAY", func(z *tarnv1.Zone) string { return fmt.Sprint(z.GetSharesAway()) }},
		{"FREE", func(z *tarnv1.Zone) string {
			return fmt.Sprintf("%.1f of %s", z.GetFreeCapacityGib(), gibText(z.GetTotalCapacityGib()))
		}},
		{"LOST WITH IT", atRiskText},
	},
}

func zoneHostsText(z *tarnv1.Zone) string {
	text := fmt.Sprint(z.GetHosts())
	if n := z.GetHostsDown(); n > 0 {
		text += fmt.Sprintf(", %d down", n)
	}
	if n := z.GetHostsEvacuated(); n > 0 {
		text += fmt.Sprintf(", %d evacuated", n)
	}
	return text
}

func atRiskText(z *tarnv1.Zone) string {
	const shown = 3
	n, names := int(z.GetSharesAtRisk()), z.GetNamesAtRisk()
	if n == 0 {
		return "no share"
	}
	text := command.Plural(n, "share") + ": " + strings.Join(names[:min(len(names), shown)], ", ")
	if n > shown {
		text += ", ..."
	}
	return text
}

type zoneList struct{ watchFlags }

func (c *zoneList) Run(ctx context.Context, a *app, api *client.Client) error {
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		answer, err := api.Hosts.ListZones(ctx, &tarnv1.ListZonesRequest{})
		if err != nil {
			return err
		}
		return zoneView.printList(a, w, answer.GetZones())
	})
}

type zoneFailover struct {
	zoneArg
	failoverFlags
}

func (c *zoneFailover) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.failOver(ctx, a, lostPlace{"zone", c.Zone, api.Hosts.FailOverZone})
}

type zoneEvacuate struct {
	zoneArg
	moveFlags
}

func (c *zoneEvacuate) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.move(ctx, a, evacuation(api, "zone", c.Zone), &tarnv1.MoveSharesRequest{Zone: c.Zone})
}

type zoneFailback struct {
	zoneArg
	moveFlags
}

func (c *zoneFailback) Run(ctx context.Context, a *app, api *client.Client) error {
	return c.move(ctx, a, failback(api, "zone", c.Zone), &tarnv1.MoveSharesRequest{Zone: c.Zone})
}

var availabilityZoneView = view[*tarnv1.AvailabilityZone]{
	id: (*tarnv1.AvailabilityZone).GetName,
	list: []column[*tarnv1.AvailabilityZone]{
		{"NAME", (*tarnv1.AvailabilityZone).GetName},
		{"HOSTS", func(z *tarnv1.AvailabilityZone) string { return fmt.Sprint(z.GetHosts()) }},
		{"CREATED", func(z *tarnv1.AvailabilityZone) string { return stampText(z.GetCreatedAt()) }},
	},
}

type availabilityZoneCmd struct {
	List availabilityZoneList `cmd:"" help:"List availability zones."`
}

type availabilityZoneList struct{ watchFlags }

func (c *availabilityZoneList) Run(ctx context.Context, a *app, api *client.Client) error {
	return availabilityZoneView.watchList(ctx, a, c.watchFlags, func(ctx context.Context) ([]*tarnv1.AvailabilityZone, error) {
		answer, err := api.Hosts.ListAvailabilityZones(ctx, &tarnv1.ListAvailabilityZonesRequest{})
		return answer.GetAvailabilityZones(), err
	})
}
