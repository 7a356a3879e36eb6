package cli

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// cutPool splits HOST, HOST#POOL or Manila's HOST@BACKEND#POOL into host and pool.
func cutPool(ref string) (host, pool string) {
	host, pool, _ = strings.Cut(ref, "#")
	host, _, _ = strings.Cut(host, "@")
	return host, pool
}

// hostAndPool returns the host that ref names, and checks that it uses the named pool. pool is "" if
// ref names no pool.
func hostAndPool(ctx context.Context, api *client.Client, ref string) (h *tarnv1.Host, pool string, err error) {
	name, pool := cutPool(ref)
	if h, err = api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name}); err == nil && pool != "" && poolOf(h, pool) == nil {
		err = fail(exitNotFound, "host %s does not use a pool %s; it uses %s", h.GetName(), pool, poolNames(h, ", ")).
			next("`tarn setup --pool %s` there adds it", shellWord(pool))
	}
	return h, pool, err
}

func poolOf(h *tarnv1.Host, name string) *tarnv1.Pool {
	for _, p := range h.GetPools() {
		if p.GetName() == name {
			return p
		}
	}
	return nil
}

// choosePool sets c.pool to the pool for the copy: the pool that was named or has the existing copy,
// else the pool with the source pool's name, else the one with most free space. It fails if the host
// or the pool cannot accept the copy.
func (c *replicateCmd) choosePool(from, to *tarnv1.Host, found *tarnv1.ManageFinding) error {
	source, _, _ := strings.Cut(c.Dataset, "/")
	if there, _, _ := strings.Cut(c.copyDataset(), "/"); there != "" {
		if c.pool != "" && c.pool != there {
			return usage("%s has a copy of it in %s, which is not on pool %s", c.To, c.Copy, c.pool).next("leave the pool out, or add --copy none")
		}
		c.pool = there
	}
	domain := poolOf(from, source).GetReplicationDomain()
	fit := slices.DeleteFunc(slices.Clone(to.GetPools()), func(p *tarnv1.Pool) bool {
		usable := slices.Contains([]string{"", "ONLINE", "DEGRADED"}, p.GetHealth())
		return !usable || p.GetReplicationDomain() != domain || c.pool != "" && p.GetName() != c.pool
	})
	switch {
	case to.GetState() != tarnv1.HostState_HOST_STATE_UP || to.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED:
		return fail(exitRefused, "host %s takes no copy: it is %s and %s", c.To, enumText(to.GetState()), enumText(to.GetAdminState())).next("see `tarn host show %s`", c.To)
	case len(fit) == 0:
		return fail(exitRefused, "%s has no such pool that is healthy and in the replication domain %q", c.To, domain).next("see `tarn pool list`")
	case slices.Contains(fit, poolOf(to, source)):
		c.pool = source
	default:
		c.pool = slices.MaxFunc(fit, func(a, b *tarnv1.Pool) int { return cmp.Compare(a.GetFreeCapacityGib(), b.GetFreeCapacityGib()) }).GetName()
	}
	if p := poolOf(to, c.pool); c.copyDataset() == "" && !hasRoom(p, found) {
		return fail(exitRefused, "%s#%s has %.1f GiB free, and no room for a copy of %s in a share of %d GiB",
			c.To, c.pool, p.GetFreeCapacityGib(), bytesText(found.GetUsedBytes()), found.GetSizeGib()).next("see `tarn pool list`")
	}
	return nil
}

// hasRoom reports whether a share fits into a pool's free space, by the scheduler's formula.
func hasRoom(p *tarnv1.Pool, found *tarnv1.ManageFinding) bool {
	free := p.GetFreeCapacityGib() - p.GetTotalCapacityGib()*float64(p.GetReservedPercentage())/100
	return float64(found.GetSizeGib()) <= math.Floor(free)*max(1, p.GetMaxOverSubscriptionRatio())
}
