package privsep

import (
	"context"
	"fmt"
	"slices"

	"tarn/zfs"
)

// writable names only the datasets that the agent may fence.
func (s *Server) writable() ([]string, error) {
	all, err := zfs.Writable()
	return slices.DeleteFunc(all, func(name string) bool { return s.config.Policy.below(name) != nil }), err
}

func (s *Server) fence(ctx context.Context, args []string) error {
	if err := one(s.config.Policy.below)(args); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return zfs.FenceWritable(ctx, args[0])
}

// Writable implements zfs.Launcher.
func (c Client) Writable(ctx context.Context) ([]string, error) {
	a, err := c.do(ctx, call{Verb: verbWritable})
	return a.Datasets, err
}

// FenceWritable implements zfs.Launcher.
func (c Client) FenceWritable(ctx context.Context, dataset string) error {
	_, err := c.do(ctx, call{Verb: verbFence, Args: []string{dataset}})
	return err
}
