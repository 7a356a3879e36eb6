package scale

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"tarn/internal/loop"

	tarnv1 "tarn/proto/tarn/v1"
)

func (h *host) renew(ctx context.Context) {
	req := &tarnv1.RenewLeaseRequest{HostId: h.id, SessionId: h.session}
	for sent := time.Now().Add(-rand.N(h.fleet.times.renew)); pause(ctx, time.Until(sent.Add(h.fleet.times.renew)), h.wants); {
		req.Nonce++
		req.Shares, sent = h.wanted(), time.Now()
		limited, cancel := context.WithTimeout(ctx, 2*h.fleet.times.renew)
		resp, again, err := h.last.Renew(limited, h.api.Agent, req)
		if resp.GetUnchanged() {
			h.fleet.calls.short.Add(1)
		} else if err == nil {
			h.fleet.calls.long.Add(1)
		}
		if cancel(); err != nil {
			h.fleet.calls.failed.Add(1)
			continue
		}
		if req.Echo = resp.GetToken(); again {
			loop.Wake(h.wants)
		} else {
			h.take(resp, sent)
		}
	}
}

func (h *host) wanted() (shares []*tarnv1.LeaseShare) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.active != nil {
		return h.active
	}
	for _, a := range h.assigned.All() {
		if a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
			shares = append(shares, &tarnv1.LeaseShare{ShareId: a.GetShareId(), ReplicaId: a.GetReplicaId(), Epoch: a.GetEpoch()})
		}
	}
	slices.SortFunc(shares, func(a, b *tarnv1.LeaseShare) int { return strings.Compare(a.GetReplicaId(), b.GetReplicaId()) }) // as an agent does
	h.active = shares
	return shares
}

func (h *host) take(resp *tarnv1.RenewLeaseResponse, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.granted) > 0 && !h.sent.IsZero() {
		h.fleet.renewed(time.Until(h.until))
	}
	h.sent, h.lease = sent, resp.GetDuration().AsDuration()-h.fleet.times.margin
	h.until = sent.Add(h.lease)
	clear(h.stopped)
	if resp.GetUnchanged() {
		return
	}
	for _, s := range resp.GetGranted() {
		old := h.granted[s.GetReplicaId()]
		if h.granted[s.GetReplicaId()] = s; old.GetEpoch() != s.GetEpoch() || old.GetTerms().GetVersion() != s.GetTerms().GetVersion() {
			h.changed[s.GetReplicaId()] = true
			h.fleet.serves(s.GetShareId(), h)
			loop.Wake(h.news)
		}
	}
}

// askCopies extends late leases by pledges, which need no network here. It returns how many shares have just stopped.
func (h *host) askCopies(now time.Time) (stops int) {
	h.mu.Lock()
	var late []*tarnv1.LeaseShare
	if !h.sent.IsZero() && now.Sub(h.sent) > h.fleet.times.renew*5/4 {
		late = slices.Collect(maps.Values(h.granted))
	}
	h.mu.Unlock()
	for _, s := range late {
		copies := s.GetTerms().GetCopies()
		all := len(copies) > 0 && !slices.ContainsFunc(copies, func(c *tarnv1.Source) bool {
			return !h.fleet.byID[c.GetHostId()].pledge(c.GetReplicaId(), s.GetEpoch(), now)
		})
		h.mu.Lock()
		if id := s.GetReplicaId(); all {
			h.extended[id] = now.Add(h.lease)
		} else if now.After(h.until) && now.After(h.extended[id]) && !s.GetStanding() && !h.stopped[id] {
			h.stopped[id] = true
			stops++
		}
		h.mu.Unlock()
	}
	return stops
}

func (h *host) pledge(replica string, epoch uint64, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := h.byReplica[replica]
	if h.dead.Load() || a.GetRole() != tarnv1.Role_ROLE_SECONDARY || a.GetEpoch() != epoch {
		return false
	}
	h.pledges[replica] = now
	return true
}
