package lease

import (
	"context"
	"slices"
	"sync/atomic"

	tarnv1 "tarn/proto/tarn/v1"
)

// LastGrant is the last response that granted all shares of its request. While the host wants the same ones, a renewal
// names only that response's revision. The zero value has none. It is safe for concurrent use.
type LastGrant struct {
	response atomic.Pointer[tarnv1.RenewLeaseResponse]
}

// Forget spares a host the short renewal that would be refused because its assignments have changed.
func (l *LastGrant) Forget() { l.response.Store(nil) }

// Renew sends req, in the short form if it can. The response names the grants in either case. If again is true, the
// short form was not granted, and another request has to follow at once.
func (l *LastGrant) Renew(ctx context.Context, leader Renewer, req *tarnv1.RenewLeaseRequest) (resp *tarnv1.RenewLeaseResponse, again bool, err error) {
	last := l.response.Load()
	if last == nil || !slices.EqualFunc(last.GetGranted(), req.GetShares(), sameRight) {
		if resp, err = leader.RenewLease(ctx, req); err == nil && len(resp.GetRevision()) > 0 {
			l.response.Store(resp)
		}
		return resp, false, err
	}
	resp, err = leader.RenewLease(ctx, &tarnv1.RenewLeaseRequest{
		HostId: req.GetHostId(), SessionId: req.GetSessionId(), Nonce: req.GetNonce(), Echo: req.GetEcho(),
		Revision: last.GetRevision(), ShareCount: uint32(len(req.GetShares())),
	})
	if err != nil {
		return nil, false, err
	}
	if !resp.GetUnchanged() {
		l.Forget()
		return resp, true, nil
	}
	resp.Granted = last.GetGranted()
	return resp, false, nil
}

func sameRight(a, b *tarnv1.LeaseShare) bool {
	return a.GetReplicaId() == b.GetReplicaId() && a.GetShareId() == b.GetShareId() && a.GetEpoch() == b.GetEpoch()
}
