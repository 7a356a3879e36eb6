package api

import (
	"context"
	"net/http"

	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/controlplane/workflow"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// nestedClient returns a client of the services that workflows use.
func nestedClient(services http.Handler) *client.Client {
	const base = "http://tarn" // never resolved or dialled
	caller, opts := gate.Nested(services)
	return &client.Client{
		ShareTypes:  tarnv1connect.NewShareTypeServiceClient(caller, base, opts),
		Shares:      tarnv1connect.NewShareServiceClient(caller, base, opts),
		Replicas:    tarnv1connect.NewReplicaServiceClient(caller, base, opts),
		AccessRules: tarnv1connect.NewAccessRuleServiceClient(caller, base, opts),
		Hosts:       tarnv1connect.NewHostServiceClient(caller, base, opts),
	}
}

// FailOverHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) FailOverHost(ctx context.Context, req *tarnv1.FailOverHostRequest) (*tarnv1.FailOverHostResponse, error) {
	return workflow.FailOverHost(ctx, s.asCaller, req)
}

// FailOverZone implements tarnv1connect.HostServiceHandler.
func (s *hosts) FailOverZone(ctx context.Context, req *tarnv1.FailOverHostRequest) (*tarnv1.FailOverHostResponse, error) {
	return workflow.FailOverZone(ctx, s.asCaller, req)
}

// ApplyShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) ApplyShareType(ctx context.Context, req *tarnv1.ApplyShareTypePreviewRequest) (*tarnv1.ApplyShareTypePreviewResponse, error) {
	return workflow.ApplyShareType(ctx, s.asCaller, req)
}

// ReplicateDataset implements tarnv1connect.ShareServiceHandler.
func (s *shares) ReplicateDataset(ctx context.Context, req *tarnv1.ReplicateDatasetRequest) (*tarnv1.ReplicateDatasetResponse, error) {
	return workflow.ReplicateDataset(ctx, s.asCaller, req)
}
