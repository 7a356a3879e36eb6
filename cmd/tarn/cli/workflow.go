package cli

import (
	"context"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
)

// runWorkflow calls method. If the node is too old to know it, it runs local instead: the function of
// package workflow with which a newer node would have answered.
func runWorkflow[Req, Res any](ctx context.Context, api *client.Client, method func(context.Context, Req) (Res, error),
	local func(context.Context, *client.Client, Req) (Res, error), req Req) (Res, error) {
	res, err := method(ctx, req)
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return local(ctx, api, req)
	}
	return res, err
}
