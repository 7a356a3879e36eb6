package privsep

import (
	"context"
	"fmt"
	"time"

	"tarn/agent/endpoint"
)

// Addresses is the part of endpoint.Host that manages addresses. The helper has no verb that sets an
// address directly: addresses are added and removed with their exports.
type Addresses interface {
	Renew(ctx context.Context, ends map[string]time.Duration) ([]endpoint.Status, error)
	Features(ctx context.Context) (map[string]string, error)
}

func (s *Server) addresses(ctx context.Context, asked call) (a answer, err error) {
	switch {
	case s.config.Addresses == nil || len(asked.Args) > 0:
		err = fmt.Errorf("%w: %s needs an export server, and has no arguments", ErrRefused, asked.Verb)
	case asked.Verb == verbRenew:
		a.Endpoints, err = s.config.Addresses.Renew(ctx, asked.Ends)
	default:
		a.Features, err = s.config.Addresses.Features(ctx)
	}
	return a, err
}

// Renew implements Addresses.
func (c Client) Renew(ctx context.Context, ends map[string]time.Duration) ([]endpoint.Status, error) {
	a, err := c.do(ctx, call{Verb: verbRenew, Ends: ends})
	return a.Endpoints, err
}

// Features implements Addresses.
func (c Client) Features(ctx context.Context) (map[string]string, error) {
	a, err := c.do(ctx, call{Verb: verbFeatures})
	return a.Features, err
}
