package lease

import (
	"maps"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Holder has the shares that a host wants to write and those that it may: the lease
// holder's rules (docs/operate/fencing.md) without clock, lock or network. A Keeper runs on
// them, and so does the model of the protocol. Instants are those of one clock that
// never goes back. Not safe for concurrent use.
type Holder struct {
	margin time.Duration
	wanted map[string]Share // by replica
	grants map[string]grant // by replica
	// targets counts the wanted shares of each.
	targets map[Target]int
	// beat is when Look was last called; grants of requests sent before fresh are void.
	beat, fresh time.Duration
	released    bool
	// unguarded are standing rights that have ended, and of which the guard has not been told.
	unguarded []Share
}

// grant is the right to write one share until an instant.
type grant struct {
	share       Share
	sent, until time.Duration
	// standing: until does not count. ended is LeaseShare.ends_standing.
	standing bool
	ended    uint64
}

// Asked is one request for the lease, as it left.
type Asked struct {
	// Nonce that the answer has to carry.
	Nonce uint64
	// Shares that were asked for, by replica.
	Shares map[string]Share
	// Sent is an instant before the request left: the lease counts from there, so that
	// a slow network only ever shortens it.
	Sent time.Duration
}

// NewHolder returns a holder of nothing. margin is the time before the end of a lease at
// which its holder has to have stopped by itself.
func NewHolder(margin time.Duration) *Holder {
	return &Holder{margin: margin, wanted: map[string]Share{}, grants: map[string]grant{}, targets: map[Target]int{}}
}

// Want replaces the set of wanted shares; what is not in it as it was granted is not
// held any more. True if the set asks for something that it did not ask for before.
func (h *Holder) Want(shares []Share) (news bool) {
	next := make(map[string]Share, len(shares))
	for _, s := range shares {
		next[s.ReplicaID] = s
		news = news || h.wanted[s.ReplicaID] != s
	}
	news = news || len(h.wanted) == 0 && len(next) > 0
	h.wanted = next
	clear(h.targets)
	for _, s := range next {
		h.targets[s.Target]++
	}
	for id, g := range h.grants {
		if next[id] != g.share {
			h.end(g)
		}
	}
	return news
}

// Change is Want for a part of the set: the shares before are replaced by those after.
func (h *Holder) Change(before, after []Share) (news bool) {
	news = slices.ContainsFunc(after, func(s Share) bool { return h.wanted[s.ReplicaID] != s })
	for _, s := range before {
		h.unwant(s.ReplicaID)
	}
	for _, s := range after {
		h.unwant(s.ReplicaID)
		h.wanted[s.ReplicaID] = s
		h.targets[s.Target]++
	}
	for _, s := range slices.Concat(before, after) {
		if g, ok := h.grants[s.ReplicaID]; ok && h.wanted[s.ReplicaID] != g.share {
			h.end(g)
		}
	}
	return news
}

func (h *Holder) unwant(replicaID string) {
	s, ok := h.wanted[replicaID]
	if !ok {
		return
	}
	delete(h.wanted, replicaID)
	if h.targets[s.Target]--; h.targets[s.Target] == 0 {
		delete(h.targets, s.Target)
	}
}

// wants reports that the target belongs to a wanted share.
func (h *Holder) wants(target Target) bool { return h.targets[target] > 0 && !h.released }

// Ask notes what is wanted now, before a request for it leaves.
func (h *Holder) Ask(nonce uint64, now time.Duration) Asked {
	return Asked{Nonce: nonce, Shares: maps.Clone(h.wanted), Sent: now}
}

// Judge says which shares an answer grants and until when: those that were asked for,
// under exactly that epoch. An error means that it is not the answer to this request.
func (a Asked) Judge(answer *tarnv1.RenewLeaseResponse) (granted []Share, until time.Duration, err error) {
	if answer.GetNonce() != a.Nonce {
		return nil, 0, errStale
	}
	seen := map[string]bool{}
	for _, g := range answer.GetGranted() {
		s, ok := a.Shares[g.GetReplicaId()]
		if ok && !seen[s.ReplicaID] && g.GetShareId() == s.ShareID && g.GetEpoch() == s.Epoch {
			seen[s.ReplicaID] = true
			granted = append(granted, s)
		}
	}
	return granted, a.Sent + answer.GetDuration().AsDuration(), nil
}

// Take records shares that Judge granted, if they are still wanted as they were asked
// for. Call it when the guard has confirmed the end of the lease, not before.
func (h *Holder) Take(granted []Share, asked Asked, until time.Duration) {
	for _, s := range granted {
		if h.wanted[s.ReplicaID] == s {
			h.grants[s.ReplicaID] = grant{share: s, sent: asked.Sent, until: until}
		}
	}
}

// Stand notes which of the rights that Take has just recorded are standing ones, and returns their
// targets. The guard has to forget those.
func (h *Holder) Stand(answer *tarnv1.RenewLeaseResponse, asked Asked) (standing []Target) {
	for _, said := range answer.GetGranted() {
		g, ok := h.grants[said.GetReplicaId()]
		if !ok || g.sent != asked.Sent || g.share.Epoch != said.GetEpoch() {
			continue
		}
		g.standing, g.ended = said.GetStanding(), said.GetEndsStanding()
		h.grants[said.GetReplicaId()] = g
		if g.standing {
			standing = append(standing, g.share.Target)
		}
	}
	return standing
}

// end drops a grant.
func (h *Holder) end(g grant) {
	delete(h.grants, g.share.ReplicaID)
	if g.standing {
		h.unguarded = append(h.unguarded, g.share)
	}
}

// Revoke ends rights that the leader says are over, unless the assignment has
// meanwhile moved on to another epoch.
func (h *Holder) Revoke(revoked []*tarnv1.LeaseShare, asked Asked) {
	for _, x := range revoked {
		s, ok := asked.Shares[x.GetReplicaId()]
		if g, held := h.grants[x.GetReplicaId()]; ok && held && g.share == s {
			h.end(g)
		}
	}
}

// Look notes the time. It has to be called more often than once per margin: after a
// longer pause, whose length it returns, nothing that was asked for before counts.
func (h *Holder) Look(now time.Duration) (pause time.Duration) {
	if gap := now - h.beat; h.beat != 0 && gap > h.margin {
		pause, h.fresh = gap, now
	}
	h.beat = now
	return pause
}

// Release gives everything up for good.
func (h *Holder) Release() { h.released = true }

// Held reports whether the replica may be writable under epoch at this moment.
func (h *Holder) Held(shareID, replicaID string, epoch uint64, now time.Duration) bool {
	g, ok := h.grants[replicaID]
	return ok && g.share.ShareID == shareID && g.share.Epoch == epoch && h.valid(g, now)
}

// valid is the law: a standing right, or sent before no pause, the margin not reached, the watch alive.
func (h *Holder) valid(g grant, now time.Duration) bool {
	return !h.released && (g.standing || g.sent >= h.fresh && now < g.until-h.margin && now-h.beat <= h.margin)
}

// held are the replicas that may be written now.
func (h *Holder) held(now time.Duration) map[string]bool {
	out := make(map[string]bool, len(h.grants))
	for id, g := range h.grants {
		if h.valid(g, now) {
			out[id] = true
		}
	}
	return out
}

// deadline is when the first of the held leases ends, the margin not taken off.
func (h *Holder) deadline(now time.Duration) (first time.Duration, found bool) {
	for _, g := range h.grants {
		if h.valid(g, now) && !g.standing && (!found || g.until < first) {
			first, found = g.until, true
		}
	}
	return first, found
}

// next is when the first lease is to be given up, wait from now at the latest.
func (h *Holder) next(now, wait time.Duration) time.Duration {
	for _, g := range h.grants {
		if left := g.until - h.margin - now; left > 0 {
			wait = min(wait, left)
		}
	}
	return wait
}
