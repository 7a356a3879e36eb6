package cli

import (
	"context"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareServerCmd struct {
	List   shareServerList   `cmd:"" help:"List the share servers of all projects."`
	Show   shareServerShow   `cmd:"" help:"Show one share server with its replicas."`
	Delete shareServerDelete `cmd:"" help:"Delete share servers. This is refused while a server has replicas, and a server is removed automatically with its last replica."`
}

var shareServerView = view[*tarnv1.ShareServer]{
	id: (*tarnv1.ShareServer).GetId,
	list: []column[*tarnv1.ShareServer]{
		{"ID", (*tarnv1.ShareServer).GetId},
		{"HOST", (*tarnv1.ShareServer).GetHost},
		{"STATUS", (*tarnv1.ShareServer).GetStatus},
		{"ADDRESS", (*tarnv1.ShareServer).GetAddress},
		{"NETWORK", truncated((*tarnv1.ShareServer).GetShareNetworkName)},
		{"PROJECT", (*tarnv1.ShareServer).GetProjectId},
	},
	detail: []column[*tarnv1.ShareServer]{
		{"ID", (*tarnv1.ShareServer).GetId},
		{"Host", (*tarnv1.ShareServer).GetHost},
		{"Status", (*tarnv1.ShareServer).GetStatus},
		{"Address", (*tarnv1.ShareServer).GetAddress},
		{"Share network", (*tarnv1.ShareServer).GetShareNetworkId},
		{"Subnet", (*tarnv1.ShareServer).GetSubnetId},
		{"Project", (*tarnv1.ShareServer).GetProjectId},
		{"Replicas", func(s *tarnv1.ShareServer) string { return strings.Join(s.GetReplicaIds(), "\n") }},
		{"Created", func(s *tarnv1.ShareServer) string { return stampText(s.GetCreatedAt()) }},
	},
}

type shareServerList struct {
	pageFlags
	watchFlags
}

func (c *shareServerList) Run(ctx context.Context, a *app, api *client.Client) error {
	req := &tarnv1.ListNetworksRequest{Limit: c.pageSize(), Consistency: c.consistency(), AllProjects: c.All}
	fetch := paged(c.pageFlags, api.Networks.ListShareServers, req, (*tarnv1.ListShareServersResponse).GetShareServers)
	return shareServerView.watchList(ctx, a, c.watchFlags, fetch)
}

type shareServerShow struct {
	watchFlags
	ShareServer string `arg:"" help:"Id of the share server."`
}

func (c *shareServerShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareServerView.watchOne(ctx, a, c.watchFlags, c.ShareServer, api.Networks.GetShareServer)
}

type shareServerDelete struct {
	ShareServers []string `arg:"" help:"Ids of the share servers."`
}

func (c *shareServerDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	return shareServerView.deleteAll(ctx, a, "share server", c.ShareServers, api.Networks.GetShareServer, api.Networks.DeleteShareServer)
}
