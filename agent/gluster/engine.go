package gluster

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"tarn/agent/endpoint"
	"tarn/agent/mirror"
	tarnv1 "tarn/proto/tarn/v1"
)

// Config configures an Engine.
type Config struct {
	DataDir             string
	ExportHost          string
	Listen              netip.Addr
	FirstPort, LastPort uint16
	AnyPort             bool
	Interfaces          []endpoint.Interface
	Clock               func() time.Duration
	Dial                mirror.Dialer
	Logger              *slog.Logger
}

// Engine implements mirror.Engine.
type Engine struct{}

// New returns an Engine. It starts nothing.
func New(Config) (*Engine, error) { return &Engine{}, nil }

// Run serves the replicas until ctx ends.
func (e *Engine) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Check returns an error, with its remedy, unless the engine can run on this host.
func Check(context.Context) error { return errors.ErrUnsupported }

// Sever drops the service address of a dataset's replica.
func Sever(ctx context.Context, dataDir, dataset string) error { return nil }

// Check implements mirror.Engine.
func (e *Engine) Check(ctx context.Context) error { return Check(ctx) }

// Apply implements mirror.Engine.
func (e *Engine) Apply(context.Context, string, *tarnv1.Assignment) (*tarnv1.ReplicaReport, error) {
	return nil, errors.ErrUnsupported
}

// Remove implements mirror.Engine.
func (e *Engine) Remove(context.Context, string) error { return nil }

// Connect implements mirror.Engine.
func (e *Engine) Connect(context.Context, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}
