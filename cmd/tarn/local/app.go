package local

import (
	"context"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	tarnv1 "tarn/proto/tarn/v1"
)

// DefaultShareType is the name of the share type that setup creates for a new cluster.
const DefaultShareType = workflow.ReplicatedType

// App is the context in which the commands of this package run.
type App struct {
	*command.App
	API API
}

// API is the part of the API client that local commands use.
type API interface {
	// Client returns the client that client.toml configures, and opens it on first use.
	Client() (*client.Client, error)
	// CheckClientConfig returns an error unless the file is a valid client.toml.
	CheckClientConfig(path string) error
	// Status returns the cluster's status. Client must have succeeded before.
	Status(ctx context.Context) (*tarnv1.ClusterStatus, error)
	// EnsureDefaultShareType returns the type DefaultShareType, and creates it if it does not exist.
	// Client must have succeeded before.
	EnsureDefaultShareType(ctx context.Context) (*tarnv1.ShareType, error)
	// AwaitReady polls missing until it returns "", and shows its other results as the progress of name.
	AwaitReady(ctx context.Context, name string, timeout time.Duration, missing func(context.Context) string) error
	// CatchUp waits until the copies on a pool have all that was written before the call. It gives up on a copy that fails.
	CatchUp(ctx context.Context, host, pool string) error
	// NextStep returns advice on how to resolve err, or "".
	NextStep(err error) string
}
