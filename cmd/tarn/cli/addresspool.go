package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type addressPoolCmd struct {
	Create addressPoolCreate `cmd:"" help:"Create a pool of service addresses."`
	List   addressPoolList   `cmd:"" help:"List address pools."`
	Show   addressPoolShow   `cmd:"" help:"Show one address pool."`
	Set    addressPoolSet    `cmd:"" help:"Change a pool; its shares keep their addresses."`
	Delete addressPoolDelete `cmd:"" help:"Delete pools that no share uses."`
}

var addressPoolView = view[*tarnv1.AddressPool]{
	id: (*tarnv1.AddressPool).GetId,
	list: []column[*tarnv1.AddressPool]{
		{"ID", (*tarnv1.AddressPool).GetId},
		{"NAME", (*tarnv1.AddressPool).GetName},
		{"PREFIX", (*tarnv1.AddressPool).GetPrefix},
		{"RANGES", func(p *tarnv1.AddressPool) string { return listOrAll(p.GetRanges()) }},
		{"GATEWAY", (*tarnv1.AddressPool).GetGateway},
		{"MODE", func(p *tarnv1.AddressPool) string { return enumText(p.GetMode()) }},
		{"TAG", (*tarnv1.AddressPool).GetTag},
		{"ZONES", func(p *tarnv1.AddressPool) string { return listOrAll(p.GetAvailabilityZones()) }},
		{"USED", func(p *tarnv1.AddressPool) string {
			if p.GetSize() >= 1<<32 {
				return fmt.Sprint(p.GetUsed())
			}
			return fmt.Sprintf("%d of %d", p.GetUsed(), p.GetSize())
		}},
	},
}

func listOrAll(list []string) string { return cmp.Or(strings.Join(list, ","), "all") }

type addressPoolFlags struct {
	Prefix  string   `aliases:"cidr" help:"The network, as in 10.0.5.0/24 or fd00:5::/64." placeholder:"CIDR"`
	Range   []string `help:"Addresses that tarn may use, or all, the default; repeatable." placeholder:"FIRST-LAST"`
	Zone    []string `name:"availability-zone" aliases:"zone,az" help:"Where they are reachable, or all, the default; repeatable." placeholder:"ZONE"`
	Mode    string   `help:"l2, the default, announces an address on the hosts' network; l3 leaves a route to their routing daemons."`
	Tag     string   `help:"Tag of the [[interface]] in agent.toml; the pool's name if left out."`
	Gateway string   `help:"With l2, the router to other networks, or none; the host's own if left out." placeholder:"IP"`
}

// into sets in a pool what the flags say.
func (c *addressPoolFlags) into(p *tarnv1.AddressPool) error {
	mode, err := parseEnum[tarnv1.AddressMode]("--mode", c.Mode)
	p.Prefix, p.Mode, p.Tag = cmp.Or(c.Prefix, p.GetPrefix()), cmp.Or(mode, p.GetMode()), cmp.Or(c.Tag, p.GetTag())
	p.Ranges, p.AvailabilityZones = replaced(p.GetRanges(), c.Range), replaced(p.GetAvailabilityZones(), c.Zone)
	if p.Gateway = cmp.Or(c.Gateway, p.GetGateway()); c.Gateway == "none" {
		p.Gateway = ""
	}
	return err
}

// replaced is a list after a flag that may be absent or say "all".
func replaced(old, given []string) []string {
	switch {
	case len(given) == 0:
		return old
	case slices.Contains(given, "all"):
		return nil
	}
	return given
}

type addressPoolCreate struct {
	addressPoolFlags
	Name string `arg:"" help:"Unique name."`
	ID   string `name:"id" key:"" help:"Idempotency key, a UUID; minted if left out."`
}

func (c *addressPoolCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	p := &tarnv1.AddressPool{Id: c.ID, Name: c.Name}
	if err := c.into(p); err != nil {
		return err
	}
	p, err := api.Addresses.CreateAddressPool(ctx, p)
	return addressPoolView.answer(a, p, err)
}

type addressPoolSet struct {
	addressPoolFlags
	AddressPool string `arg:"" help:"Name or id."`
}

func (c *addressPoolSet) Run(ctx context.Context, a *app, api *client.Client) error {
	p, err := api.Addresses.GetAddressPool(ctx, &tarnv1.GetRequest{Id: c.AddressPool})
	if err != nil {
		return err
	}
	if err := c.into(p); err != nil {
		return err
	}
	p, err = api.Addresses.UpdateAddressPool(ctx, p)
	return addressPoolView.answer(a, p, err)
}

type addressPoolList struct {
	pageFlags
	watchFlags
}

func (c *addressPoolList) Run(ctx context.Context, a *app, api *client.Client) error {
	return addressPoolView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.AddressPool, string, error) {
		p, err := api.Addresses.ListAddressPools(ctx, &tarnv1.ListNetworksRequest{Limit: limit, PageToken: token, Consistency: c.consistency(), AllProjects: c.All})
		return p.GetAddressPools(), p.GetNextPageToken(), err
	})
}

type addressPoolShow struct {
	watchFlags
	AddressPool string `arg:"" help:"Name or id."`
}

func (c *addressPoolShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return addressPoolView.watchOne(ctx, a, c.watchFlags, c.AddressPool, api.Addresses.GetAddressPool)
}

type addressPoolDelete struct {
	AddressPools []string `arg:"" help:"Name or id of each."`
}

func (c *addressPoolDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	return addressPoolView.deleteAll(ctx, a, "address pool", c.AddressPools, api.Addresses.GetAddressPool, api.Addresses.DeleteAddressPool)
}
