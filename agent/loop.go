package agent

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"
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

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

const (
	firstPause  = 100 * time.Millisecond
	longestWait = 5 * time.Second
)

// backoff sleeps before a retry: 100 ms, doubled for each earlier failure up to 5 s. Half of the pause
// is random, so that hosts do not retry in step.
func backoff(ctx context.Context, failures int) error {
	pause := min(firstPause<<min(failures, 6), longestWait)
	return wait(ctx, pause/2+rand.N(pause/2+1))
}

func wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}
