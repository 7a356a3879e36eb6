package cli

import (
	"cmp"
	"context"
	"time"

	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	tarnv1 "tarn/proto/tarn/v1"
)

// localAPI gives the commands of package local access to the API client.
type localAPI struct{ *app }

// Client implements local.API.
func (l localAPI) Client() (*client.Client, error) { return l.client() }

// CheckClientConfig implements local.API.
func (localAPI) CheckClientConfig(path string) error {
	_, err := LoadClientConfig(path)
	return err
}

// Status implements local.API.
func (l localAPI) Status(ctx context.Context) (*tarnv1.ClusterStatus, error) {
	return (&statusCmd{}).fetchStatus(ctx, l.api)
}

// EnsureDefaultShareType implements local.API.
func (l localAPI) EnsureDefaultShareType(ctx context.Context) (*tarnv1.ShareType, error) {
	return workflow.EnsureShareType(ctx, l.api, local.DefaultShareType)
}

// AwaitReady implements local.API.
func (l localAPI) AwaitReady(ctx context.Context, name string, timeout time.Duration, missing func(context.Context) string) error {
	return l.await(ctx, waitFlags{Timeout: timeout}, name, func(ctx context.Context) (progress, error) {
		text := missing(ctx)
		return progress{done: text == "", text: cmp.Or(text, "ready"), fraction: -1}, nil
	})
}

// NextStep implements local.API.
func (l localAPI) NextStep(err error) string { return l.nextStep(err) }
