package loop

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"
)

// RunAll runs parts concurrently until ctx ends or one of them fails.
func RunAll(ctx context.Context, parts ...func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, run := range parts {
		group.Go(func() error { return IgnoreCanceled(ctx, run(ctx)) })
	}
	return group.Wait()
}

// IgnoreCanceled returns nil if err only reflects the end of ctx, which is a normal shutdown.
// Otherwise it returns err.
func IgnoreCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		return nil
	}
	return err
}

// Signal wakes the loop that receives from it. It has a buffer of one, so repeated sends coalesce.
type Signal chan struct{}

// NewSignal returns a Signal that has not been sent.
func NewSignal() Signal { return make(Signal, 1) }

// Send never blocks.
func (s Signal) Send() { Wake(s) }
