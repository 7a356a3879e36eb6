package inventory

import (
	"context"
	"slices"
	"time"

	"tarn/zfs"
)

// shared is the last listing of one kind.
type shared[T any] struct {
	// always makes each listing run its command, also on a pool that seems unchanged.
	always bool

	turn  chan struct{} // has a value while the other fields are in use
	memo  zfs.Memo[T]
	last  dated[T]
	begun time.Time
	roots []string
	err   error
}

// dated is a listing with all changes from before a moment.
type dated[T any] struct {
	asked Moment
	value T
}

// get returns the last listing if it is recent enough and covers the names, and otherwise a new one. Errors are shared,
// too, because each attempt on hung storage takes long.
func (s *shared[T]) get(ctx context.Context, p *Pool, maxAge time.Duration, names []string, list func(context.Context, []string) (T, error)) (none dated[T], _ error) {
	p.ask(names)
	called, since := Now(), time.Now().Add(-maxAge)
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done(): // another reader's command may hang
		return none, ctx.Err()
	}
	covered := !slices.ContainsFunc(names, func(name string) bool { return !covers(s.roots, name) })
	if covered && (s.last.asked > called || maxAge != Fresh && !s.begun.Before(since)) {
		return s.last, s.err
	}
	if ctx.Err() != nil { // it was cancelled while it waited, as when many replicas are removed
		return none, ctx.Err()
	}
	asked, begun, roots, revision := Now(), time.Now(), p.roots(), zfs.Revision(0)
	if !s.always {
		revision = p.lister.Revision(p.Name())
	}
	value, err := s.memo.Get(revision, roots, func() (T, error) { return list(ctx, roots) })
	if err == nil || ctx.Err() == nil { // the others do not share this caller's cancellation
		s.last, s.begun, s.roots, s.err = dated[T]{asked, value}, begun, roots, err
	}
	return dated[T]{asked, value}, err
}

func undated[T any](d dated[T], err error) (T, error) { return d.value, err }
