package workflow

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// Replacement is a host, and the place that gets its replicas. An empty Pool means any pool.
type Replacement struct {
	Old, By *tarnv1.Host
	Pool    string
}

// FindReplacement returns the hosts of a ReplaceHost request. by is HOST or HOST#POOL.
func FindReplacement(ctx context.Context, api *client.Client, old, by string) (r Replacement, err error) {
	if r.Old, err = api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: old}); err != nil {
		return r, err
	}
	if r.By, r.Pool, err = hostAndPool(ctx, api, by); err != nil {
		return r, err
	}
	switch name := r.By.GetName(); {
	case r.By.GetId() == r.Old.GetId() || r.By.GetState() != tarnv1.HostState_HOST_STATE_UP:
		return r, refused(cause.HostDown, "--to has to name another host that is up").next("`tarn host list` has the hosts, and `tarn setup --invite` prints the command that adds one")
	case r.By.GetEvacuated():
		return r, refused(cause.NoPlace, "host %s is evacuated, and takes no replicas", name).next("`tarn host failback %s` ends that", name)
	}
	return r, nil
}

// hostAndPool returns the host that ref names, and checks that it uses the named pool. pool is "" if
// ref names no pool.
func hostAndPool(ctx context.Context, api *client.Client, ref string) (h *tarnv1.Host, pool string, err error) {
	name, pool := hostpool.Cut(ref)
	if h, err = api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name}); err != nil || pool == "" || poolOf(h, pool) != nil {
		return h, pool, err
	}
	var used []string
	for _, p := range h.GetPools() {
		used = append(used, p.GetName())
	}
	return nil, "", refuse(connect.CodeNotFound, "host %s does not use a pool %s; it uses %s", h.GetName(), pool, strings.Join(used, ", ")).
		next("`tarn setup --pool %s` there adds it", pool)
}

// CheckStorage refuses a host whose storage did not answer when its agent registered. Such an agent names its engine,
// but neither its version nor what it can do, and registers again once a pool works.
func CheckStorage(h *tarnv1.Host) error {
	_, hasEngine := h.GetCapabilities()["storage_engine"]
	_, hasVersion := h.GetCapabilities()["storage_version"]
	if hasVersion || !hasEngine {
		return nil
	}
	const text = "the storage of host %s does not answer: `tarn doctor` there says why"
	return refused(cause.Failed, text, h.GetName()).err
}

func poolOf(h *tarnv1.Host, name string) *tarnv1.Pool {
	for _, p := range h.GetPools() {
		if p.GetName() == name {
			return p
		}
	}
	return nil
}

// ReplicasOn returns the replicas of all projects on host h.
func ReplicasOn(ctx context.Context, api *client.Client, h *tarnv1.Host) (all []*tarnv1.Replica, err error) {
	all, err = client.All(ctx, api.Replicas.ListReplicas, &tarnv1.ListReplicasRequest{AllProjects: true, Host: h.GetName()}, (*tarnv1.ListReplicasResponse).GetReplicas)
	return slices.DeleteFunc(all, func(r *tarnv1.Replica) bool { return r.GetHostId() != h.GetId() }), err
}

// ensureReplicaOn returns the replica of req's share on host h, and creates it if there is none. An
// empty pool means any pool.
func ensureReplicaOn(ctx context.Context, api *client.Client, req *tarnv1.CreateReplicaRequest, h *tarnv1.Host, pool string) (*tarnv1.Replica, error) {
	if r, err := replicaOn(ctx, api, req.GetShareId(), h, pool); r != nil || err != nil {
		return r, err
	}
	req.OnlyHost = cmp.Or(poolOf(h, pool).GetFullName(), h.GetName())
	return api.Replicas.CreateReplica(ctx, req)
}

// replicaOn returns the share's replica on a pool of h, or nil. The pool "" stands for any.
func replicaOn(ctx context.Context, api *client.Client, shareID string, h *tarnv1.Host, pool string) (*tarnv1.Replica, error) {
	have, err := api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, ShareId: shareID})
	for _, r := range have.GetReplicas() {
		if r.GetHostId() == h.GetId() && (pool == "" || r.GetPool() == pool) {
			return r, nil
		}
	}
	return nil, err
}
