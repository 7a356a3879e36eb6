package manila

import (
	"context"
	"net/http"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// networkRoutes returns the routes of share networks, share servers and security services. Creating
// them is forbidden: Manila describes a subnet by Neutron's ids, and tarn does not use Neutron.
func networkRoutes() []route {
	forbidden := func(why string) func(context.Context, *call) (reply, error) {
		return func(context.Context, *call) (reply, error) {
			return reply{}, refuse(http.StatusForbidden, "Policy doesn't allow this to be performed: %s.", why)
		}
	}
	noServices := func(context.Context, *call) (reply, error) {
		return reply{http.StatusOK, []byte(`{"security_services":[]}`)}, nil
	}
	byTarn := forbidden("the networks of share servers are made with `tarn share-network`")
	return []route{
		{"GET share-networks", span{}, listNetworks(networkDetail.pick("id", "name"))},
		{"GET share-networks/detail", span{}, listNetworks(networkDetail)},
		{"GET share-networks/*", span{}, showNetwork},
		{"DELETE share-networks/*", span{}, deleteNetwork},
		{"GET share-networks/*/subnets", since(51), listSubnets},
		{"GET share-servers", span{}, listServers},
		{"GET share-servers/detail", span{}, listServers},
		{"GET share-servers/*", span{}, forOperators(showServer)},
		{"GET share-servers/*/details", span{}, forOperators(serverDetails)},
		{"DELETE share-servers/*", span{}, forOperators(deleteServer)},
		{"POST share-networks", span{}, byTarn},
		{"POST share-networks/*/subnets", since(51), byTarn},
		{"POST share-servers", span{}, byTarn},
		{"GET security-services", span{}, noServices},
		{"GET security-services/detail", span{}, noServices},
		{"POST security-services", span{}, forbidden("share servers know no security services")},
	}
}

type (
	network     = *tarnv1.ShareNetwork
	shareServer = *tarnv1.ShareServer
	subnet      struct {
		*tarnv1.Subnet
		of network
	}
)

var networkDetail = view[network]{
	{name: "id", of: func(_ *call, n network) any { return n.GetId() }},
	{name: "name", of: func(_ *call, n network) any { return orNull(n.GetName()) }},
	{name: "description", of: func(_ *call, n network) any { return orNull(n.GetDescription()) }},
	{name: "project_id", of: func(_ *call, n network) any { return n.GetProjectId() }},
	{name: "created_at", of: func(_ *call, n network) any { return n.GetCreatedAt() }},
	{name: "updated_at", of: func(_ *call, n network) any { return n.GetUpdatedAt() }},
	{name: "status", span: since(63), of: func(_ *call, n network) any { return n.GetStatus() }},
	{name: "security_service_update_support", span: since(63), of: func(*call, network) any { return false }},
	{name: "network_allocation_update_support", span: since(70), of: func(*call, network) any { return false }},
	{name: "share_network_subnets", span: since(51), of: func(c *call, n network) any { return raw(subnetDetail.appendAll(nil, c, subnetsOf(n))) }},
}

var subnetDetail = view[subnet]{
	{name: "id", of: func(_ *call, s subnet) any { return s.GetId() }},
	{name: "availability_zone", of: func(_ *call, s subnet) any { return orNull(s.GetAvailabilityZone()) }},
	{name: "share_network_id", of: func(_ *call, s subnet) any { return s.of.GetId() }},
	{name: "share_network_name", of: func(_ *call, s subnet) any { return orNull(s.of.GetName()) }},
	{name: "neutron_net_id", of: nothing[subnet]},
	{name: "neutron_subnet_id", of: nothing[subnet]},
	{name: "segmentation_id", of: func(_ *call, s subnet) any { return numberOrNull(s.GetSegmentationId()) }},
	{name: "cidr", of: func(_ *call, s subnet) any { return s.GetCidr() }},
	{name: "mtu", of: func(_ *call, s subnet) any { return numberOrNull(s.GetMtu()) }},
	{name: "gateway", of: func(_ *call, s subnet) any { return orNull(s.GetGateway()) }},
	{name: "created_at", of: func(_ *call, s subnet) any { return s.GetCreatedAt() }},
	{name: "updated_at", of: nothing[subnet]},
	{name: "metadata", span: since(78), of: func(*call, subnet) any { return raw("{}") }},
	{name: "ip_version", of: func(_ *call, s subnet) any {
		if strings.Contains(s.GetCidr(), ":") {
			return 6
		}
		return 4
	}},
	{name: "network_type", of: func(c *call, s subnet) any {
		switch {
		case !c.who.Operator:
			return nil
		case s.GetSegmentationId() == 0:
			return "flat"
		}
		return "vlan"
	}},
}

var serverDetail = view[shareServer]{
	{name: "id", of: func(_ *call, s shareServer) any { return s.GetId() }},
	{name: "project_id", of: func(_ *call, s shareServer) any { return s.GetProjectId() }},
	{name: "status", of: func(_ *call, s shareServer) any { return s.GetStatus() }},
	{name: "host", of: func(_ *call, s shareServer) any { return s.GetHost() }},
	{name: "share_network_id", of: func(_ *call, s shareServer) any { return s.GetShareNetworkId() }},
	{name: "share_network_name", of: func(_ *call, s shareServer) any { return s.GetShareNetworkName() }},
	{name: "share_network_subnet_ids", span: since(70), of: func(_ *call, s shareServer) any { return []string{s.GetSubnetId()} }},
	{name: "backend_details", of: func(_ *call, s shareServer) any { return map[string]string{"address": s.GetAddress()} }},
	{name: "created_at", of: func(_ *call, s shareServer) any { return s.GetCreatedAt() }},
	{name: "updated_at", of: nothing[shareServer]},
}

func numberOrNull(n uint32) any {
	if n == 0 {
		return nil
	}
	return n
}

func subnetsOf(n network) (all []subnet) {
	for _, s := range n.GetSubnets() {
		all = append(all, subnet{s, n})
	}
	return all
}

func listNetworks(v view[network]) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		excluded := networkDetail.excludes(c, "name", "description", "project_id")
		return v.list(c, "share_networks", "share_networks_links", listing[network]{
			keep: func(n network) bool { return !excluded(n) },
			next: func(limit int32, token string) ([]network, string, int32, error) {
				page, err := c.api.networks.ListShareNetworks(ctx, &tarnv1.ListNetworksRequest{Limit: limit, PageToken: token, AllProjects: c.allTenants()})
				return page.GetShareNetworks(), page.GetNextPageToken(), 0, err
			},
		})
	}
}

func showNetwork(ctx context.Context, c *call) (reply, error) {
	n, err := c.api.networks.GetShareNetwork(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "share_network", networkDetail, n, err)
}

func deleteNetwork(ctx context.Context, c *call) (reply, error) {
	c.refused = http.StatusConflict
	_, err := c.api.networks.DeleteShareNetwork(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return accepted(err)
}

func listSubnets(ctx context.Context, c *call) (reply, error) {
	n, err := c.api.networks.GetShareNetwork(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyMany(c, "share_network_subnets", subnetDetail, subnetsOf(n), err)
}

// listServers lists the share servers. The list is empty unless the caller is an operator.
func listServers(ctx context.Context, c *call) (reply, error) {
	if !c.who.Operator {
		return replyMany(c, "share_servers", serverDetail, nil, nil)
	}
	q, excluded := query{c: c}, serverDetail.excludes(c, "host", "status", "project_id")
	return serverDetail.list(c, "share_servers", "share_servers_links", listing[shareServer]{
		keep: func(s shareServer) bool {
			return !excluded(s) && (q.is("share_network", s.GetShareNetworkId()) || q.is("share_network", s.GetShareNetworkName()))
		},
		next: func(limit int32, token string) ([]shareServer, string, int32, error) {
			page, err := c.api.networks.ListShareServers(ctx, &tarnv1.ListNetworksRequest{Limit: limit, PageToken: token})
			return page.GetShareServers(), page.GetNextPageToken(), 0, err
		},
	})
}

func showServer(ctx context.Context, c *call) (reply, error) {
	s, err := c.api.networks.GetShareServer(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "share_server", serverDetail, s, err)
}

func deleteServer(ctx context.Context, c *call) (reply, error) {
	if _, err := showServer(ctx, c); err != nil {
		return reply{}, err
	}
	return reply{}, refuse(http.StatusForbidden, "Policy doesn't allow this to be performed: a share server ends with its last replica.")
}

// serverDetails returns a share server's backend settings, which are always empty in tarn.
func serverDetails(ctx context.Context, c *call) (reply, error) {
	_, err := c.api.networks.GetShareServer(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return pairsReply("details", nil, err)
}
