package api

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect"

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

func unimplemented() error {
	return connect.NewError(connect.CodeUnimplemented, errors.New("this version does not serve the method"))
}

// ReplaceHost implements tarnv1connect.HostServiceHandler.
func (*hosts) ReplaceHost(context.Context, *tarnv1.ReplaceHostRequest) (*tarnv1.Host, error) {
	return nil, unimplemented()
}

// ApplyShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) ApplyShareType(ctx context.Context, req *tarnv1.ApplyShareTypePreviewRequest) (*tarnv1.ApplyShareTypePreviewResponse, error) {
	return workflow.ApplyShareType(ctx, s.asCaller, req)
}

// ReplicateDataset implements tarnv1connect.ShareServiceHandler.
func (*shares) ReplicateDataset(context.Context, *tarnv1.ReplicateDatasetRequest) (*tarnv1.ReplicateDatasetResponse, error) {
	return nil, unimplemented()
}
