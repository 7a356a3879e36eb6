package privsep

import (
	"context"
	"fmt"

	"tarn/agent/binds"
)

// binds needs no check of its arguments: root only repeats the mounts that it has seen, or that /etc/fstab has.
func (s *Server) binds(ctx context.Context, args []string) ([]binds.Bind, error) {
	if len(args) != 2 {
		return nil, fmt.Errorf("%w: bind mounts need an event and a replica", ErrRefused)
	}
	return s.config.Policy.Places.TendBinds(ctx, binds.Event(args[0]), args[1])
}

// TendBinds has the helper call inplace.Store.TendBinds.
func (c Client) TendBinds(ctx context.Context, event binds.Event, replica string) ([]binds.Bind, error) {
	a, err := c.do(ctx, call{Verb: verbBinds, Args: []string{string(event), replica}})
	return a.Binds, err
}
