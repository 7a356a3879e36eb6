package agent

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

// revokingPlane refuses each poll and renewal once it has revoked the host.
type revokingPlane struct {
	*plane
	refusing atomic.Bool
}

func (p *revokingPlane) Assignments(ctx context.Context, req *tarnv1.AssignmentsRequest) (*tarnv1.AssignmentsResponse, error) {
	if p.refusing.Load() {
		return nil, refusal(connect.CodeUnauthenticated, true)
	}
	return p.plane.Assignments(ctx, req)
}

func (p *revokingPlane) RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	if p.refusing.Load() {
		return nil, refusal(connect.CodeUnauthenticated, true)
	}
	return p.plane.RenewLease(ctx, req)
}

func TestRevokedHostStopsServingItsCopy(t *testing.T) {
	p := &revokingPlane{plane: newPlane()}
	_, b, _, second := following(t, p.plane, time.Second)
	mountpoint := p.await(t, second, "mounted", func(r *tarnv1.ReplicaReport) bool { return r.GetMountpoint() != "" }).GetMountpoint()
	b.stop()
	b.cfg.ControlPlane = p
	b.start()
	eventually(t, "ready", func() bool { return b.Ready() == nil && exists(filepath.Join(mountpoint, "f")) })
	p.refusing.Store(true)
	p.update(func() { p.revision++ }) // ends the poll
	eventually(t, "unmounted", func() bool { return !exists(filepath.Join(mountpoint, "f")) })
}

func refusal(code connect.Code, revoked bool) error {
	err := connect.NewWireError(code, errors.New("refused"))
	if detail, _ := connect.NewErrorDetail(&tarnv1.IdentityRevoked{}); revoked {
		err.AddDetail(detail)
	}
	return err
}
