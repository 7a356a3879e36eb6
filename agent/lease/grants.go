package lease

import (
	"maps"
	"slices"
	"time"

	"tarn/agent/deadman/wire"
	tarnv1 "tarn/proto/tarn/v1"
)

// Grants tracks the shares that a host wants to write and those that it may write. It implements the
// rules of docs/operate/fencing.md without clock, mutex or network, so that both Keeper and the model
// of the protocol can use it. All times passed to it must come from one monotonic clock. It is not
// safe for concurrent use.
type Grants struct {
	margin    time.Duration
	wanted    map[string]Share // by replica
	byReplica map[string]grant
	// targets counts the wanted shares per target.
	targets map[wire.Target]int
	// beat is the time of the last call of Look. Grants whose request was sent before fresh are void.
	beat, fresh time.Duration
	released    bool
	// unguarded lists standing rights that have ended and have no deadline at the guard yet.
	unguarded []grant
	// pledges has the last pledge of each copy, and relied the end of the pledges that were used under each list.
	pledges map[Question]period
	relied  map[List]time.Duration
}

// grant is the right to write one share until an instant.
type grant struct {
	share       Share
	sent, until time.Duration
	// If standing is set, the right does not end at until. ended is LeaseShare.ends_standing.
	standing bool
	ended    uint64
	terms    Terms
	// pledged is the lease that the copies have given.
	pledged period
}

// Asked records one lease request, so that the response can be matched against it.
type Asked struct {
	// Nonce must be echoed by the response.
	Nonce uint64
	// Shares are the requested shares, by replica ID.
	Shares map[string]Share
	// Sent is a time just before the request was sent. The lease runs from then, so that a slow
	// network can only shorten it.
	Sent time.Duration
}

// NewGrants returns Grants that hold nothing. margin is how long before the end of a lease the host must stop
// serving writes.
func NewGrants(margin time.Duration) *Grants {
	return &Grants{margin: margin, wanted: map[string]Share{}, byReplica: map[string]grant{}, targets: map[wire.Target]int{}, pledges: map[Question]period{}, relied: map[List]time.Duration{}}
}

// Want replaces the set of wanted shares, and drops every grant whose share is missing from the new
// set or has changed. It reports whether the set contains a new or changed share.
func (h *Grants) Want(shares []Share) (news bool) {
	next := make(map[string]Share, len(shares))
	for _, s := range shares {
		next[s.ReplicaID] = s
		news = news || h.wanted[s.ReplicaID] != s
	}
	h.wanted = next
	clear(h.targets)
	for _, s := range next {
		h.targets[s.Target]++
	}
	for id, g := range h.byReplica {
		if next[id] != g.share {
			h.end(g)
		}
	}
	return news
}

// Change is like Want for a part of the set: it replaces the shares in before by those in after.
func (h *Grants) Change(before, after []Share) (news bool) {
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
		if g, ok := h.byReplica[s.ReplicaID]; ok && h.wanted[s.ReplicaID] != g.share {
			h.end(g)
		}
	}
	return news
}

func (h *Grants) unwant(replicaID string) {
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
func (h *Grants) wants(target wire.Target) bool { return h.targets[target] > 0 && !h.released }

// Ask returns the record of a request for all wanted shares. Call it before sending the request.
func (h *Grants) Ask(nonce uint64, now time.Duration) Asked {
	return Asked{Nonce: nonce, Shares: maps.Clone(h.wanted), Sent: now}
}

// Judge returns the shares that a response grants and the end of the lease. Only shares that were
// requested, under exactly the granted epoch, count. It returns an error if the response belongs to
// another request.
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

// Take records the grants that Judge returned, skipping shares that are no longer wanted as they were
// requested. Call it only after the guard has confirmed the deadline.
func (h *Grants) Take(granted []Share, asked Asked, until time.Duration) {
	for _, s := range granted {
		if h.wanted[s.ReplicaID] == s {
			h.byReplica[s.ReplicaID] = grant{share: s, sent: asked.Sent, until: until, pledged: h.byReplica[s.ReplicaID].pledged}
		}
	}
}

// Stand adds their terms to the grants that Take has just recorded, and returns the targets of the standing
// rights among them. The caller must disarm those at the guard.
func (h *Grants) Stand(answer *tarnv1.RenewLeaseResponse, asked Asked) (standing []wire.Target) {
	for _, said := range answer.GetGranted() {
		g, ok := h.byReplica[said.GetReplicaId()]
		if !ok || g.sent != asked.Sent || g.share.Epoch != said.GetEpoch() {
			continue
		}
		g.standing, g.ended, g.terms = said.GetStanding(), said.GetEndsStanding(), termsOf(said.GetTerms(), answer)
		h.byReplica[said.GetReplicaId()] = g
		if g.standing {
			standing = append(standing, g.share.Target)
		}
	}
	return standing
}

// end drops a grant. A standing right is also queued in unguarded, to be given a deadline.
func (h *Grants) end(g grant) {
	delete(h.byReplica, g.share.ReplicaID)
	if g.standing {
		h.unguarded = append(h.unguarded, g)
	}
}

// Revoke drops the grants that the leader has revoked, except where the share has changed since the
// request, for example to another epoch.
func (h *Grants) Revoke(revoked []*tarnv1.LeaseShare, asked Asked) {
	for _, x := range revoked {
		if g, held := h.byReplica[x.GetReplicaId()]; held && g.share == asked.Shares[x.GetReplicaId()] {
			h.end(g)
		}
	}
}

// Look records the current time, and must be called more often than once per margin. After a longer
// pause it voids all leases that were requested earlier, and returns the length of the pause.
func (h *Grants) Look(now time.Duration) (pause time.Duration) {
	if gap := now - h.beat; h.beat != 0 && gap > h.margin {
		pause, h.fresh = gap, now
	}
	h.beat = now
	return pause
}

// Release gives up all rights permanently.
func (h *Grants) Release() { h.released = true }

// Held reports whether the replica may be writable under epoch at this moment.
func (h *Grants) Held(shareID, replicaID string, epoch uint64, now time.Duration) bool {
	g, ok := h.byReplica[replicaID]
	return ok && g.share.ShareID == shareID && g.share.Epoch == epoch && h.valid(g, now)
}

// valid reports whether a grant permits writing now. A standing right does until Release. A lease also
// requires that it was requested after the last pause, that more than the margin is left of it, and
// that Look was called within the last margin.
func (h *Grants) valid(g grant, now time.Duration) bool {
	return !h.released && (g.standing || now < h.until(g)-h.margin && now-h.beat <= h.margin)
}

// until returns the end of a grant's lease, be it the leader's or the copies'. It is 0 if a pause has voided both.
func (h *Grants) until(g grant) (end time.Duration) {
	for _, s := range [...]period{{g.sent, g.until}, g.pledged} {
		if s.sent >= h.fresh {
			end = max(end, s.until)
		}
	}
	return end
}

// held returns the set of replicas that may be written now.
func (h *Grants) held(now time.Duration) map[string]bool {
	out := make(map[string]bool, len(h.byReplica))
	for id, g := range h.byReplica {
		if h.valid(g, now) {
			out[id] = true
		}
	}
	return out
}

// deadline returns the earliest end of the held leases, without subtracting the margin.
func (h *Grants) deadline(now time.Duration) (first time.Duration, found bool) {
	for _, g := range h.byReplica {
		if h.valid(g, now) && !g.standing && (!found || h.until(g) < first) {
			first, found = h.until(g), true
		}
	}
	return first, found
}

// next returns the time until the first lease enters its margin, or wait if that is shorter.
func (h *Grants) next(now, wait time.Duration) time.Duration {
	for _, g := range h.byReplica {
		if left := h.until(g) - h.margin - now; left > 0 {
			wait = min(wait, left)
		}
	}
	return wait
}
