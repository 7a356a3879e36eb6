package manila

import (
	"context"
	"encoding/json"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func poolRoutes() []route {
	return []route{
		{"GET scheduler-stats/pools", since(0), listPools(poolSummary)},
		{"GET scheduler-stats/pools/detail", since(0), listPools(poolDetail)},
	}
}

// pool is a storage pool together with its host.
type pool struct {
	*tarnv1.Pool
	host
}

var poolSummary = view[pool]{
	{name: "name", of: func(_ *call, p pool) any { return p.GetFullName() }},
	{name: "host", of: func(_ *call, p pool) any { return p.host.GetName() }},
	{name: "backend", of: func(_ *call, p pool) any { return p.GetBackend() }},
	{name: "pool", of: func(_ *call, p pool) any { return p.Pool.GetName() }},
}

var poolDetail = poolSummary.with(field[pool]{name: "capabilities", of: func(_ *call, p pool) any { return p.capabilities() }})

// capabilities returns the pool's capabilities in Manila's terms: those common to all of tarn's pools,
// overridden by those that the host and the pool report.
func (p pool) capabilities() map[string]any {
	var types []any
	for _, t := range p.GetReplicationTypes() {
		types = append(types, replicationTypes[t])
	}
	reserved := p.GetReservedPercentage()
	all := map[string]any{
		"pool_name": p.Pool.GetName(), "share_backend_name": p.GetBackend(), "vendor_name": "tarn", "driver_version": p.GetVersion(),
		"timestamp":         json.RawMessage(appendValue(nil, p.GetLastReportAt())),
		"total_capacity_gb": gigabytes(p.GetTotalCapacityGib()), "free_capacity_gb": gigabytes(p.GetFreeCapacityGib()),
		"allocated_capacity_gb": gigabytes(p.GetAllocatedCapacityGib()), "provisioned_capacity_gb": gigabytes(p.GetProvisionedCapacityGib()),
		"reserved_percentage": reserved, "reserved_snapshot_percentage": reserved, "reserved_share_extend_percentage": reserved,
		"max_over_subscription_ratio": p.GetMaxOverSubscriptionRatio(), "thin_provisioning": p.GetThinProvisioning(),
		"storage_protocol": p.GetStorageProtocol(), "replication_type": types, "replication_domain": orNull(p.GetReplicationDomain()),
		"driver_handles_share_servers": false, "qos": false, "ipv4_support": true, "ipv6_support": true,
		"snapshot_support": true, "create_share_from_snapshot_support": true, "revert_to_snapshot_support": false, "mount_snapshot_support": false,
	}
	for _, said := range []map[string]string{p.host.GetCapabilities(), p.Pool.GetCapabilities()} {
		for key, text := range said {
			all[key] = text
			if yes := strings.EqualFold(text, "true"); yes || strings.EqualFold(text, "false") {
				all[key] = yes
			}
		}
	}
	return all
}

func gigabytes(gib float64) float64 { return math.Round(gib*100) / 100 }

func listPools(v view[pool]) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		all, err := findPools(ctx, c)
		if err != nil {
			return reply{}, err
		}
		for _, f := range poolSummary {
			// Manila matches patterns at the beginning of the value.
			pattern, err := regexp.Compile("^(?:" + c.query.Get(f.name) + ")")
			if err != nil {
				return reply{}, refuse(http.StatusBadRequest, "Invalid filter %s: it has to be a regular expression.", f.name)
			}
			all = slices.DeleteFunc(all, func(p pool) bool { return !pattern.MatchString(f.of(c, p).(string)) })
		}
		return replyMany(c, "pools", v, all, nil)
	}
}

// findPools returns all pools, or only those that fit the share type in the query.
func findPools(ctx context.Context, c *call) ([]pool, error) {
	req := &tarnv1.ListPoolsRequest{}
	if c.version >= 23 {
		req.ShareType = c.query.Get("share_type")
	}
	found, err := c.api.hosts.ListPools(ctx, req)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil, refuse(http.StatusBadRequest, "Share type %s not found.", req.GetShareType())
	}
	if err != nil {
		return nil, err
	}
	hosts, err := c.api.hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	byID := map[string]host{}
	for _, h := range hosts.GetHosts() {
		byID[h.GetId()] = h
	}
	out := make([]pool, len(found.GetPools()))
	for i, p := range found.GetPools() {
		out[i] = pool{p.GetPool(), byID[p.GetHostId()]}
	}
	return out, err
}
