package manila

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

func exportRoutes() []route {
	ofReplica := span{since: 47, stable: 56}
	return []route{
		{"GET shares/*/export_locations", since(9), listExports(exportSummary, shareExports)},
		{"GET shares/*/export_locations/*", since(9), showExport(exportDetail, shareExports)},
		{"GET share-replicas/*/export-locations", ofReplica, listExports(exportSummary.with(exportOfReplica...), replicaExports)},
		{"GET share-replicas/*/export-locations/*", ofReplica, showExport(exportDetail.with(exportOfReplica...), replicaExports)},
		{"GET share_instances/*/export_locations", since(9), forOperators(listExports(exportSummary, replicaExports))},
		{"GET share_instances/*/export_locations/*", since(9), forOperators(showExport(exportDetail, replicaExports))},
	}
}

type export = *tarnv1.ExportLocation

var exportSummary = view[export]{
	{name: "id", of: func(_ *call, e export) any { return e.GetId() }},
	{name: "path", of: func(_ *call, e export) any { return e.GetPath() }},
	{name: "preferred", span: since(14), of: func(_ *call, e export) any { return e.GetPreferred() }},
	{name: "share_instance_id", admin: true, of: func(_ *call, e export) any { return e.GetReplicaId() }},
	{name: "is_admin_only", admin: true, of: func(_ *call, e export) any { return e.GetIsAdminOnly() }},
	{name: "metadata", span: since(87), of: func(*call, export) any { return map[string]string{} }},
}

var exportDetail = exportSummary.with(
	field[export]{name: "created_at", of: func(_ *call, e export) any { return e.GetCreatedAt() }},
	field[export]{name: "updated_at", of: func(_ *call, e export) any { return cmp.Or(e.GetUpdatedAt(), e.GetCreatedAt()) }},
)

var exportOfReplica = view[export]{
	{name: "replica_state", of: func(_ *call, e export) any { return replicaStates[e.GetReplicaState()] }},
	{name: "availability_zone", of: func(_ *call, e export) any { return orNull(e.GetAvailabilityZone()) }},
}

type exportsOf func(context.Context, *call) ([]export, error)

// shareExports returns the export locations of a share's active replica. Before microversion 2.47
// those of the secondaries follow; a writable share has none.
func shareExports(ctx context.Context, c *call) ([]export, error) {
	if c.version >= 47 {
		out, err := c.api.shares.ListShareExportLocations(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
		return out.GetExportLocations(), err
	}
	s, err := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	if err != nil || s.GetMirror() != nil || !c.who.Operator && s.GetProjectId() != c.who.Project { // another project's public share shows no replicas
		return s.GetExportLocations(), err
	}
	found, err := c.api.replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: c.vars[0]})
	all := s.GetExportLocations()
	for _, r := range found.GetReplicas() {
		if r.GetId() != s.GetFencing().GetOwnerReplicaId() {
			all = append(all, r.GetExportLocations()...)
		}
	}
	return all, err
}

func replicaExports(ctx context.Context, c *call) ([]export, error) {
	out, err := c.api.replicas.ListReplicaExportLocations(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return out.GetExportLocations(), err
}

func listExports(v view[export], of exportsOf) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		found, err := of(ctx, c)
		return replyMany(c, "export_locations", v, found, err)
	}
}

func showExport(v view[export], of exportsOf) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		all, err := of(ctx, c)
		if err != nil {
			return reply{}, err
		}
		i := slices.IndexFunc(all, func(e export) bool { return e.GetId() == c.vars[1] })
		if i < 0 {
			return reply{}, refuse(http.StatusNotFound, "Export location with UUID '%s' does not exist.", c.vars[1])
		}
		return replyOne(c, http.StatusOK, "export_location", v, all[i], nil)
	}
}
