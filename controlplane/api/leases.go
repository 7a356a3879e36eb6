package api

import (
	"context"
	"sync"
	"time"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// RenewLease implements tarnv1connect.AgentServiceHandler. The order matters: the quorum round begins
// after the request has arrived, and the grant is recorded before the state that decides on it is
// read. No lease is granted while the share is fencing. A duplicate of the agent gets none either, and
// its request must not be recorded as a grant.
func (s *agentService) RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	host, asked := req.GetHostId(), len(req.GetShares())+int(req.GetShareCount())
	if err := gate.From(ctx).SpeaksFor(host); err != nil {
		return nil, err
	}
	s.election.wait(ctx)
	s.renewals.gather(ctx, s.LeaseDuration/batchesPerLease)
	if err := s.proveLeadership(ctx); err != nil {
		return nil, err
	}
	v := s.State.View()
	if err := s.refuseOldAgent(s.describedBy(v, host, req.GetSessionId()), req.GetSessionId()); err != nil {
		s.Count("lease", "refused", asked)
		return s.revokeOnly(v, req, err)
	}
	out, err := s.beginRenewal(v, req)
	if err != nil || out.GetAnotherLife() {
		s.Count("lease", "refused", asked)
		return out, err
	}
	// Check before recording the grant: a host that gets nothing must not seem to hold a lease.
	if !assignment.Unchanged(v, host, req.GetRevision()) && !assignment.EntitledToAny(v, host, req.GetShares()) {
		out.Revoked = req.GetShares()
		s.Count("lease", "revoked", len(out.Revoked))
		return out, nil
	}
	if err := s.grant(req, out); err != nil {
		s.Count("lease", "refused", asked)
		return nil, err
	}
	return out, nil
}

// grant records that the host may get a lease, and then decides by the newest state.
func (s *agentService) grant(req *tarnv1.RenewLeaseRequest, out *tarnv1.RenewLeaseResponse) error {
	host := req.GetHostId()
	recorded := s.Leases.Grant(host, time.Now())
	v := s.State.View()
	if err := checkSession(v, host, req.GetSessionId()); err != nil {
		return err
	}
	if !recorded {
		return gate.Refused(cause.Ended, "session_id", "another machine is about to register as this host")
	}
	if out.Unchanged = assignment.Unchanged(v, host, req.GetRevision()); out.GetUnchanged() {
		s.Count("lease", "granted", int(req.GetShareCount()))
		return nil
	}
	out.Granted, out.Revoked = assignment.Entitled(v, host, req.GetShares())
	if len(out.Granted) > 0 && len(out.Revoked) == 0 {
		out.Revision = assignment.Revision(v, host, out.Granted)
	}
	s.Count("lease", "granted", len(out.Granted))
	s.Count("lease", "revoked", len(out.Revoked))
	return nil
}

const (
	// batchesPerLease makes a renewal wait for up to 50 ms with the default times.
	batchesPerLease = 200
	// unbatched is the number of renewals in such a period that do not wait, so that none does in a small cluster.
	unbatched = 2
)

// batches lets the renewals of many hosts share the proofs of leadership, each of which costs a message to every node.
type batches struct {
	mu   sync.Mutex
	ends time.Time
	size int
}

// gather waits for the end of the present period, unless the caller is among its first.
func (b *batches) gather(ctx context.Context, period time.Duration) {
	b.mu.Lock()
	now := time.Now()
	if !now.Before(b.ends) {
		b.ends, b.size = now.Add(period), 0
	}
	b.size++
	waits, left := b.size > unbatched, b.ends.Sub(now)
	b.mu.Unlock()
	if waits {
		_ = loop.Sleep(ctx, left) // the proof fails if ctx has ended
	}
}
