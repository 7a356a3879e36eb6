package conf

import (
	"context"

	tarnv1 "tarn/proto/tarn/v1"
)

// ControlPlane is the part of the control plane's API that the agent calls.
// tarnv1connect.AgentServiceClient satisfies it. The implementation handles retries and finds the
// leader.
type ControlPlane interface {
	Register(ctx context.Context, req *tarnv1.RegisterRequest) (*tarnv1.RegisterResponse, error)
	Assignments(ctx context.Context, req *tarnv1.AssignmentsRequest) (*tarnv1.AssignmentsResponse, error)
	Report(ctx context.Context, req *tarnv1.ReportRequest) (*tarnv1.ReportResponse, error)
	AwaitInquiry(ctx context.Context, req *tarnv1.AwaitInquiryRequest) (*tarnv1.AwaitInquiryResponse, error)
	RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error)
}
