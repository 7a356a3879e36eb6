package lease

import (
	"context"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Right is a right to write as one agent leaves it to the next on the same boot.
type Right struct {
	Share
	// Until is the end of the lease on the Keeper's clock. It does not count for a Standing right.
	Until    time.Duration
	Standing bool
	// Ended is LeaseShare.ends_standing of the grant.
	Ended uint64
}

// Right returns what was last granted for a replica and has not been revoked, also after Release.
func (k *Keeper) Right(replicaID string) (Right, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	g, ok := k.holder.grants[replicaID]
	return g.right(), ok && (g.standing || g.sent >= k.holder.fresh)
}

// Rights returns all standing rights of which Right tells, and with leases all others too.
func (k *Keeper) Rights(leases bool) (all []Right) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, g := range k.holder.grants {
		if g.standing || leases && g.sent >= k.holder.fresh {
			all = append(all, g.right())
		}
	}
	return all
}

func (g grant) right() Right {
	return Right{Share: g.share, Until: g.until, Standing: g.standing, Ended: g.ended}
}

// Resume takes a right of the agent before. Call it before Run and Want, and only on the boot on
// which the right was granted. The guard must know the end of a lease.
func (k *Keeper) Resume(r Right) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.config.Clock()
	k.holder.Look(now)
	k.holder.grants[r.ReplicaID] = grant{share: r.Share, sent: now, until: r.Until, standing: r.Standing}
}

// leased are those of the granted shares that end with the lease.
func leased(granted []Share, answer *tarnv1.RenewLeaseResponse) []Share {
	standing := map[string]bool{}
	for _, g := range answer.GetGranted() {
		if g.GetStanding() {
			standing[g.GetReplicaId()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(granted), func(s Share) bool { return standing[s.ReplicaID] })
}

// guardEnded gives standing rights that have ended a deadline, in case the agent cannot unmount
// them. Two margins are about what is left of a lease when it is revoked.
func (k *Keeper) guardEnded(ctx context.Context) {
	k.mu.Lock()
	ended := k.holder.unguarded
	k.holder.unguarded = nil
	k.mu.Unlock()
	if err := k.arm(ctx, ended, k.config.Clock()+2*k.config.Margin); err != nil {
		k.config.Logger.Warn("dead-man was not told of standing rights that have ended", "err", err)
	}
}

// EndStanding ends all standing rights: the control plane has said that this agent is not the host.
func (k *Keeper) EndStanding(ctx context.Context) {
	k.mu.Lock()
	for _, g := range k.holder.grants {
		if g.standing {
			k.holder.end(g)
		}
	}
	k.announce()
	k.mu.Unlock()
	k.guardEnded(ctx)
}
