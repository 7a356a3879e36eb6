package conf

import (
	"context"
	"io"

	"tarn/agent/cadence"
	"tarn/agent/pools"
	"tarn/agent/replicate"
	"tarn/agent/retention"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

// ControlPlane is the part of the control plane's API that the agent calls.
// tarnv1connect.AgentServiceClient satisfies it. The implementation handles retries and finds the
// leader.
type ControlPlane interface {
	Register(ctx context.Context, req *tarnv1.RegisterRequest) (*tarnv1.RegisterResponse, error)
	Assignments(ctx context.Context, req *tarnv1.AssignmentsRequest) (*tarnv1.AssignmentsResponse, error)
	Report(ctx context.Context, req *tarnv1.ReportRequest) (*tarnv1.ReportResponse, error)
	RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error)
}

// Storage is the host's storage engine, with the methods that replication, streams and registration
// need. Run closes it when it ends.
type Storage interface {
	replicate.Engine
	cadence.Engine
	stream.Engine
	retention.Reclaimer
	pools.Inventory
	pools.Surveyor
	io.Closer
}
