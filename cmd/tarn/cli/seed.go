package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tarn/cmd/tarn/command"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// takeUpOrphan replaces the generated id of a replica on an off-site host by that of the share's newest orphan there,
// such as a seeded disk. The replica then goes on from that dataset. Errors are left to the request.
func (c *replicaCreate) takeUpOrphan(ctx context.Context, a *app, shareID string) {
	name, pool := hostpool.Cut(c.OnlyHost)
	if name == "" || !a.keyMinted {
		return
	}
	h, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
	if !h.GetOffsite() || pool == "" && len(h.GetPools()) != 1 {
		return
	}
	s, _ := a.share(ctx, shareID)
	list, _ := a.api.Replicas.ListUnknownReplicas(ctx, &tarnv1.ListUnknownReplicasRequest{ShareId: shareID})
	fit := slices.DeleteFunc(list.GetUnknownReplicas(), func(u *tarnv1.UnknownReplica) bool {
		return u.GetHostId() != h.GetId() || pool != "" && u.GetPool() != pool || u.GetPrimary() || u.GetPurge() != nil || u.GetEpoch() > s.GetFencing().GetEpoch()
	})
	if len(fit) > 0 {
		best := slices.MaxFunc(fit, func(x, y *tarnv1.UnknownReplica) int {
			return cmp.Or(cmp.Compare(x.GetEpoch(), y.GetEpoch()), cmp.Compare(x.GetUsedBytes(), y.GetUsedBytes()))
		})
		c.ID, a.key = best.GetReplicaId(), "--id "+best.GetReplicaId()
		fmt.Fprintf(a.stderr, "the copy goes on from %s\n", command.Printable(best.GetDataset()))
	}
}
