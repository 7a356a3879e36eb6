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
	Terms Terms `json:",omitzero"`
	// Pledged is true if pledges have set Until.
	Pledged bool `json:"-"`
}

// Right returns the last grant for a replica, unless it was revoked or voided by a pause. It also
// works after Release.
func (k *Keeper) Right(replicaID string) (Right, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	g := k.grants.byReplica[replicaID]
	return k.grants.right(g), g.standing || k.grants.until(g) > 0
}

// Rights returns all standing rights, and without their Until those that pledges could extend. If leases is true, it
// includes the leases that Right would return.
func (k *Keeper) Rights(leases bool) (all []Right) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, g := range k.grants.byReplica {
		r := k.grants.right(g)
		if !leases {
			r.Until = 0
		}
		if g.standing || len(g.terms.Copies) > 0 || r.Until > 0 {
			all = append(all, r)
		}
	}
	return all
}

func (h *Grants) right(g grant) Right {
	return Right{Share: g.share, Until: h.until(g), Standing: g.standing, Ended: g.ended, Terms: g.terms, Pledged: g.pledged.until > g.until}
}

// Resume installs a right that the previous agent held. Call it before Want, and unless it has Terms.AfterBoot, only on the
// boot on which it was granted. For a lease, the guard must already have the deadline.
func (k *Keeper) Resume(r Right) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.config.Clock()
	k.grants.Look(now)
	if r.Standing {
		r.Until = now
	}
	g := grant{share: r.Share, sent: now, until: r.Until, standing: r.Standing, terms: r.Terms}
	if len(r.Terms.Copies) > 0 && !r.Standing { // without a grant, the copies are asked at once
		g.sent, g.until, g.pledged = 0, 0, period{now, r.Until}
		k.grace = r.Terms.Wait - r.Terms.Duration
		k.grants.relied[r.Terms.List] = max(k.grants.relied[r.Terms.List], r.Until+k.grace)
	}
	k.grants.byReplica[r.ReplicaID] = g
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
	ended := k.grants.unguarded
	k.grants.unguarded = nil
	k.mu.Unlock()
	shares, until := make([]Share, len(ended)), time.Duration(math.MaxInt64)
	for i, g := range ended {
		shares[i], until = g.share, min(until, g.until)
	}
	if err := k.arm(ctx, shares, max(until, k.config.Clock()+2*k.config.Margin)); err != nil {
		k.config.Logger.Warn("the dead-man has no deadline for shares whose standing right has ended; only the agent will stop them", "err", err)
	}
}

// EndStanding ends all standing rights and the use of pledges. It is called when the control plane no longer accepts this
// agent as the host.
func (k *Keeper) EndStanding(ctx context.Context) {
	k.mu.Lock()
	for id, g := range k.grants.byReplica {
		g.terms = Terms{}
		if k.grants.byReplica[id] = g; g.standing {
			k.grants.end(g)
		}
	}
	k.announce()
	k.mu.Unlock()
	k.guardEnded(ctx)
}
