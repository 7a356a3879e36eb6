package agent

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"tarn/internal/loop"
)

// runAll runs parts concurrently until ctx ends or one of them fails.
func runAll(ctx context.Context, parts ...func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, run := range parts {
		group.Go(func() error { return ignoreCanceled(ctx, run(ctx)) })
	}
	return group.Wait()
}

// ignoreCanceled returns nil if err only reflects the end of ctx, which is a normal shutdown.
// Otherwise it returns err.
func ignoreCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		return nil
	}
	return err
}

// signal wakes the loop that receives from it. It has a buffer of one, so repeated sends coalesce.
type signal chan struct{}

func (s signal) send() { loop.Wake(s) }
