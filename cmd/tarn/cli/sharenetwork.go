package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareNetworkCmd struct {
	Create shareNetworkCreate `cmd:"" help:"Create a share network; it needs a subnet before its first share."`
	List   shareNetworkList   `cmd:"" help:"List share networks."`
	Show   shareNetworkShow   `cmd:"" help:"Show one share network with its subnets."`
	Set    shareNetworkSet    `cmd:"" help:"Change name or description."`
	Delete shareNetworkDelete `cmd:"" help:"Delete share networks that have no shares."`
	Subnet struct {
		Add    subnetAdd    `cmd:"" help:"Add a subnet for one zone or for all; operators only."`
		Remove subnetRemove `cmd:"" help:"Remove a subnet that has no replicas."`
	} `cmd:"" help:"The addresses and VLANs of a share network."`
}

var shareNetworkView = view[*tarnv1.ShareNetwork]{
	id: (*tarnv1.ShareNetwork).GetId,
	list: []column[*tarnv1.ShareNetwork]{
		{"ID", (*tarnv1.ShareNetwork).GetId},
		{"NAME", short((*tarnv1.ShareNetwork).GetName)},
		{"PROJECT", (*tarnv1.ShareNetwork).GetProjectId},
		{"SUBNETS", func(n *tarnv1.ShareNetwork) string { return fmt.Sprint(len(n.GetSubnets())) }},
	},
	detail: []column[*tarnv1.ShareNetwork]{
		{"ID", (*tarnv1.ShareNetwork).GetId},
		{"Name", (*tarnv1.ShareNetwork).GetName},
		{"Description", (*tarnv1.ShareNetwork).GetDescription},
		{"Project", (*tarnv1.ShareNetwork).GetProjectId},
		{"Status", (*tarnv1.ShareNetwork).GetStatus},
		{"Subnets", subnetsText},
		{"Created", func(n *tarnv1.ShareNetwork) string { return stampText(n.GetCreatedAt()) }},
	},
}

func subnetsText(n *tarnv1.ShareNetwork) string {
	var lines []string
	for _, s := range n.GetSubnets() {
		line := fmt.Sprintf("%s: %s in %s", s.GetId(), s.GetCidr(), cmp.Or(s.GetAvailabilityZone(), "all zones"))
		for _, part := range [][2]string{
			{"ranges", strings.Join(s.GetRanges(), ",")}, {"gateway", s.GetGateway()},
			{"tag", s.GetTag()}, {"VLAN", fmt.Sprint(s.GetSegmentationId())}, {"MTU", fmt.Sprint(s.GetMtu())},
		} {
			if part[1] != "" && part[1] != "0" {
				line += ", " + part[0] + " " + part[1]
			}
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

type shareNetworkCreate struct {
	Name        string `arg:"" help:"Name."`
	Description string `help:"Free text."`
	ID          string `name:"id" key:"" help:"Idempotency key, a UUID; minted if left out."`
}

func (c *shareNetworkCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	n, err := api.Networks.CreateShareNetwork(ctx, &tarnv1.CreateShareNetworkRequest{Id: c.ID, Name: c.Name, Description: c.Description})
	return shareNetworkView.answer(a, n, err)
}

type shareNetworkSet struct {
	ShareNetwork string  `arg:"" help:"Name or id."`
	Name         *string `help:"New name."`
	Description  *string `help:"Free text."`
}

func (c *shareNetworkSet) Run(ctx context.Context, a *app, api *client.Client) error {
	if c.Name == nil && c.Description == nil {
		return usage("nothing to set").next("give --name or --description")
	}
	n, err := api.Networks.UpdateShareNetwork(ctx, &tarnv1.UpdateShareNetworkRequest{Id: c.ShareNetwork, Name: c.Name, Description: c.Description})
	return shareNetworkView.answer(a, n, err)
}

type shareNetworkList struct {
	pageFlags
	watchFlags
}

func (c *shareNetworkList) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareNetworkView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.ShareNetwork, string, error) {
		p, err := api.Networks.ListShareNetworks(ctx, &tarnv1.ListNetworksRequest{Limit: limit, PageToken: token, Consistency: c.consistency(), AllProjects: c.All})
		return p.GetShareNetworks(), p.GetNextPageToken(), err
	})
}

type shareNetworkShow struct {
	watchFlags
	ShareNetwork string `arg:"" help:"Name or id."`
}

func (c *shareNetworkShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareNetworkView.watchOne(ctx, a, c.watchFlags, c.ShareNetwork, api.Networks.GetShareNetwork)
}

type shareNetworkDelete struct {
	ShareNetworks []string `arg:"" help:"Name or id of each."`
}

func (c *shareNetworkDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareNetworkView.deleteAll(ctx, a, "share network", c.ShareNetworks, api.Networks.GetShareNetwork, api.Networks.DeleteShareNetwork)
}

type subnetAdd struct {
	ShareNetwork string   `arg:"" help:"Name or id."`
	Cidr         string   `required:"" aliases:"prefix" help:"The network, as in 192.168.1.0/24."`
	Tag          string   `required:"" help:"Tag of the [[interface]] in agent.toml."`
	Zone         string   `name:"availability-zone" aliases:"zone,az" help:"Its zone; if left out, all zones that have no subnet of their own." placeholder:"ZONE"`
	Range        []string `help:"Addresses that tarn may use; all if left out; repeatable." placeholder:"FIRST-LAST"`
	Gateway      string   `help:"The router to the tenant's other networks." placeholder:"IP"`
	Vlan         uint32   `aliases:"segmentation-id" help:"VLAN id; none if left out." placeholder:"ID"`
	Mtu          uint32   `help:"That of the host's interface if left out." placeholder:"BYTES"`
}

func (c *subnetAdd) Run(ctx context.Context, a *app, api *client.Client) error {
	n, err := api.Networks.AddSubnet(ctx, &tarnv1.AddSubnetRequest{Id: c.ShareNetwork, Subnet: &tarnv1.Subnet{
		AvailabilityZone: c.Zone, Cidr: c.Cidr, Gateway: c.Gateway, Ranges: replaced(nil, c.Range), SegmentationId: c.Vlan, Mtu: c.Mtu, Tag: c.Tag,
	}})
	return shareNetworkView.answer(a, n, err)
}

type subnetRemove struct {
	ShareNetwork string `arg:"" help:"Name or id."`
	Subnet       string `arg:"" help:"Id, CIDR, zone, or default."`
}

func (c *subnetRemove) Run(ctx context.Context, a *app, api *client.Client) error {
	n, err := api.Networks.GetShareNetwork(ctx, &tarnv1.GetRequest{Id: c.ShareNetwork})
	if err != nil {
		return err
	}
	for _, s := range n.GetSubnets() {
		if c.Subnet == s.GetId() || c.Subnet == s.GetCidr() || c.Subnet == cmp.Or(s.GetAvailabilityZone(), "default") {
			n, err = api.Networks.RemoveSubnet(ctx, &tarnv1.RemoveSubnetRequest{Id: n.GetId(), SubnetId: s.GetId()})
			return shareNetworkView.answer(a, n, err)
		}
	}
	return fail(exitNotFound, "the network has no subnet with the id, CIDR or zone %q", c.Subnet).next("`tarn share-network show %s` lists them", n.GetId())
}
