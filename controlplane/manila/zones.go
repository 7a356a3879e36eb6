package manila

import (
	"context"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func zoneRoutes() []route {
	return withOldPath("os-availability-zone", "availability-zones", route{"GET availability-zones", since(7), listZones})
}

type zone = *tarnv1.AvailabilityZone

// zoneDetail uses a zone's name as its id too, so that requests can use either.
var zoneDetail = view[zone]{
	{name: "id", of: func(_ *call, z zone) any { return z.GetName() }},
	{name: "name", of: func(_ *call, z zone) any { return z.GetName() }},
	{name: "created_at", of: func(_ *call, z zone) any { return z.GetCreatedAt() }},
	{name: "updated_at", of: nothing[zone]},
}

func listZones(ctx context.Context, c *call) (reply, error) {
	found, err := c.api.hosts.ListAvailabilityZones(ctx, &tarnv1.ListAvailabilityZonesRequest{})
	return replyMany(c, "availability_zones", zoneDetail, found.GetAvailabilityZones(), err)
}

// unknownZone reports whether zone is not empty and no host has it.
func unknownZone(ctx context.Context, c *call, zone string) bool {
	if zone == "" {
		return false
	}
	_, err := c.api.shares.ListShares(ctx, &tarnv1.ListSharesRequest{AvailabilityZone: zone, Limit: 1})
	return connect.CodeOf(err) == connect.CodeNotFound
}
