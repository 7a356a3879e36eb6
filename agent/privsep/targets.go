package privsep

import (
	"context"
	"fmt"
)

// target handles the verbs that start and stop a share's systemd target. Root decides which units are
// bound to it.
func (s *Server) target(ctx context.Context, asked call) error {
	if len(asked.Args) != 2 {
		return fmt.Errorf("%w: a target has a replica and a name", ErrRefused)
	}
	if asked.Verb == verbTargetStart {
		return s.config.Targets.Start(ctx, asked.Args[0], asked.Args[1])
	}
	return s.config.Targets.Stop(ctx, asked.Args[0])
}

// unbound only looks the mountpoints up in the table of mounts, so they need no check.
func (s *Server) unbound(ctx context.Context, args []string) ([]string, error) {
	if len(args) == 0 {
		return nil, fmt.Errorf("%w: the search for containers needs a replica", ErrRefused)
	}
	return s.config.Targets.Unbound(ctx, args[0], args[1:])
}

// Targets has the helper call the methods of units.Targets.
type Targets Client

// Start starts a replica's target.
func (t Targets) Start(ctx context.Context, replica, name string) error {
	_, err := Client(t).do(ctx, call{Verb: verbTargetStart, Args: []string{replica, name}})
	return err
}

// Stop stops a replica's target.
func (t Targets) Stop(ctx context.Context, replica string) error {
	_, err := Client(t).do(ctx, call{Verb: verbTargetStop, Args: []string{replica, ""}})
	return err
}

// Unbound names the containers that are not bound to a replica's target.
func (t Targets) Unbound(ctx context.Context, replica string, mountpoints []string) ([]string, error) {
	a, err := Client(t).do(ctx, call{Verb: verbUnbound, Args: append([]string{replica}, mountpoints...)})
	return a.Holders, err
}
