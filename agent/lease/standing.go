package lease

import (
	"context"
	"math"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Right is a right to write, in the form in which an agent passes it to the next agent on the same
// boot.
type Right struct {
	Share
	// Until is the end of the lease on the Keeper's clock. It is ignored if Standing is set.
	Until    time.Duration
	Standing bool
	// Ended is LeaseShare.ends_standing of the grant.
	Ended uint64
}

// Right returns the last grant for a replica, unless it was revoked or voided by a pause. It also
// works after Release.
func (k *Keeper) Right(replicaID string) (Right, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	g, ok := k.holder.grants[replicaID]
	return g.right(), ok && (g.standing || g.sent >= k.holder.fresh)
}

// Rights returns all standing rights. If leases is true, it also includes the leases that Right would
// return.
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

// Resume installs a right that the previous agent held. Call it before Run and Want, and only on the
// boot on which the right was granted. For a lease, the guard must already have the deadline.
func (k *Keeper) Resume(r Right) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.config.Clock()
	k.holder.Look(now)
	if r.Standing {
		r.Until = now
	}
	k.holder.grants[r.ReplicaID] = grant{share: r.Share, sent: now, until: r.Until, standing: r.Standing}
}

// withoutStanding returns the granted shares that expire with the lease, leaving out standing rights.
func withoutStanding(granted []Share, answer *tarnv1.RenewLeaseResponse) []Share {
	standing := map[string]bool{}
	for _, g := range answer.GetGranted() {
		if g.GetStanding() {
			standing[g.GetReplicaId()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(granted), func(s Share) bool { return standing[s.ReplicaID] })
}

// guardEnded arms a deadline for standing rights that have ended, in case the agent cannot unmount
// their shares. The agent gets the time that is left of their last grant, as with a revoked lease, and at least two
// margins.
func (k *Keeper) guardEnded(ctx context.Context) {
	k.mu.Lock()
	ended := k.holder.unguarded
	k.holder.unguarded = nil
	k.mu.Unlock()
	shares, until := make([]Share, len(ended)), time.Duration(math.MaxInt64)
	for i, g := range ended {
		shares[i], until = g.share, min(until, g.until)
	}
	if err := k.arm(ctx, shares, max(until, k.config.Clock()+2*k.config.Margin)); err != nil {
		k.config.Logger.Warn("dead-man was not told of standing rights that have ended", "err", err)
	}
}

// EndStanding ends all standing rights. It is called when the control plane no longer accepts this
// agent as the host.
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
