package manila

import (
	"context"
	"net/http"

	tarnv1 "tarn/proto/tarn/v1"
)

// instanceRoutes returns the routes of share instances: the operators' view of replicas, which
// includes the only replica of an unreplicated share.

func instanceRoutes() []route {
	return []route{
		{"GET share_instances", since(3), forOperators(listInstances)},
		{"GET share_instances/*", since(3), forOperators(showInstance)},
		{"GET shares/*/instances", since(3), forOperators(instancesOfShare)},
		{"POST share_instances/*/action", since(3), forOperators(actions(withOldActionNames(
			action{"reset_status", since(3), resetReplicaStatus},
			action{"force_delete", since(3), forceDeleteReplica},
		)...))},
	}
}

// instance is a replica with its share.
type instance struct {
	replica
	share *tarnv1.Share
}

var instanceDetail = view[instance]{
	{name: "id", of: func(_ *call, i instance) any { return i.GetId() }},
	{name: "share_id", of: func(_ *call, i instance) any { return i.GetShareId() }},
	{name: "availability_zone", of: func(_ *call, i instance) any { return orNull(i.GetAvailabilityZone()) }},
	{name: "created_at", of: func(_ *call, i instance) any { return i.GetCreatedAt() }},
	{name: "host", of: func(_ *call, i instance) any { return i.GetHost() }},
	{name: "status", of: func(_ *call, i instance) any { return statuses[i.GetStatus()] }},
	{name: "share_network_id", of: func(_ *call, i instance) any { return orNull(i.GetShareServer().GetShareNetworkId()) }},
	{name: "share_server_id", of: func(_ *call, i instance) any { return orNull(i.GetShareServer().GetId()) }},
	{name: "export_location", until: 8, of: func(_ *call, i instance) any { return firstPath(i.GetExportLocations()) }},
	{name: "export_locations", until: 8, of: func(_ *call, i instance) any { return paths(i.GetExportLocations()) }},
	{name: "access_rules_status", span: since(10), of: func(_ *call, i instance) any { return i.rulesStatus() }},
	{name: "replica_state", span: since(11), of: func(_ *call, i instance) any { return replicaStates[i.GetReplicaState()] }},
	{name: "share_type_id", span: since(22), of: func(_ *call, i instance) any { return i.share.GetShareTypeId() }},
	{name: "cast_rules_to_readonly", span: since(30), of: func(_ *call, i instance) any { return i.GetCastRulesToReadonly() }},
	{name: "progress", span: since(54), of: func(_ *call, i instance) any { return orNull(i.share.GetProgress()) }},
	{name: "updated_at", span: since(71), of: func(_ *call, i instance) any { return i.GetUpdatedAt() }},
}

func (i instance) rulesStatus() string {
	switch {
	case len(i.GetRuleErrors()) > 0:
		return "error"
	case i.GetAppliedAccessRevision() < i.share.GetAccessRevision():
		return "syncing"
	}
	return "active"
}

func listInstances(ctx context.Context, c *call) (reply, error) {
	l := listing[instance]{next: func(limit int32, token string) ([]instance, string, int32, error) {
		page, err := c.api.replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: c.who.AllProjects, Limit: limit, PageToken: token})
		if err != nil {
			return nil, "", 0, err
		}
		found, err := withShares(ctx, c, page.GetReplicas())
		return found, page.GetNextPageToken(), page.GetTotal(), err
	}}
	if !c.hasOnly() {
		l.keep = func(i instance) bool { return (&query{c: c}).exportedAt(i.GetExportLocations()) }
	}
	return instanceDetail.list(c, "share_instances", "share_instances_links", l)
}

// withShares adds its share to each of at most maxPage replicas.
func withShares(ctx context.Context, c *call, replicas []replica) (all []instance, err error) {
	if len(replicas) == 0 {
		return nil, nil
	}
	var ids []string
	for _, r := range replicas {
		ids = append(ids, r.GetShareId())
	}
	shares := map[string]*tarnv1.Share{}
	for _, deleted := range []bool{false, true} {
		page, err := c.api.shares.ListShares(ctx, &tarnv1.ListSharesRequest{AllProjects: c.who.AllProjects, IsSoftDeleted: deleted, Ids: ids})
		if err != nil {
			return nil, err
		}
		for _, s := range page.GetShares() {
			shares[s.GetId()] = s
		}
	}
	for _, r := range replicas {
		all = append(all, instance{r, shares[r.GetShareId()]})
	}
	return all, nil
}

func showInstance(ctx context.Context, c *call) (reply, error) {
	r, err := c.api.replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	if err != nil {
		return reply{}, err
	}
	share, err := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: r.GetShareId()})
	return replyOne(c, http.StatusOK, "share_instance", instanceDetail, instance{r, share}, err)
}

func instancesOfShare(ctx context.Context, c *call) (reply, error) {
	share, err := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	if err != nil {
		return reply{}, err
	}
	found, err := c.api.replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: share.GetId()})
	var all []instance
	for _, r := range found.GetReplicas() {
		all = append(all, instance{r, share})
	}
	return replyMany(c, "share_instances", instanceDetail, all, err)
}
