package gate

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"tarn/controlplane/client"
)

// RateLimit bounds the requests of each person or program, so that none of them can starve the others.
// Agents and control-plane nodes are exempt, because a lease renewal must never be throttled.
type RateLimit struct {
	// PerSecond is how many requests one identity may send per second, on average. 0: 2,000.
	// Negative: no limit.
	PerSecond float64
	// Burst is how many requests may come at once. 0: twice PerSecond.
	Burst int
}

const (
	defaultPerSecond = 2000
	// maxLimited is the number of identities that get their own bucket. Further ones share one.
	maxLimited = 4096
)

func (l RateLimit) withDefaults() RateLimit {
	l.PerSecond = cmp.Or(l.PerSecond, defaultPerSecond)
	if l.Burst <= 0 {
		l.Burst = max(1, int(2*l.PerSecond))
	}
	return l
}

// limits holds one token bucket per identity. It is safe for concurrent use.
type limits struct {
	RateLimit

	mu      sync.Mutex
	buckets map[string]*rate.Limiter
	rest    *rate.Limiter
}

func newLimits(cfg RateLimit) *limits {
	l := &limits{RateLimit: cfg.withDefaults(), buckets: map[string]*rate.Limiter{}}
	l.rest = l.bucket()
	return l
}

func (l *limits) bucket() *rate.Limiter { return rate.NewLimiter(rate.Limit(l.PerSecond), l.Burst) }

// take counts one request of id. If that exceeds the limit, it returns false and the time to wait.
func (l *limits) take(id string, now time.Time) (wait time.Duration, ok bool) {
	b := l.bucketOf(id, now)
	if b.AllowN(now, 1) {
		return 0, true
	}
	missing := 1 - b.TokensAt(now)
	return time.Duration(math.Ceil(missing/l.PerSecond*1e3)) * time.Millisecond, false
}

// bucketOf returns the token bucket of id, and creates it if needed. If the table is full, it first
// drops the buckets that have refilled completely, since they equal new ones.
func (l *limits) bucketOf(id string, now time.Time) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b := l.buckets[id]; b != nil {
		return b
	}
	if len(l.buckets) >= maxLimited {
		l.forgetIdle(now)
	}
	if len(l.buckets) >= maxLimited {
		return l.rest
	}
	b := l.bucket()
	l.buckets[id] = b
	return b
}

func (l *limits) forgetIdle(now time.Time) {
	for id, b := range l.buckets {
		if b.TokensAt(now) >= float64(l.Burst) {
			delete(l.buckets, id)
		}
	}
}

// limiting is the interceptor that refuses requests above the caller's rate limit, before they are
// authorized or validated.
type limiting struct {
	UnaryOnly
	limits *limits
}

// WrapUnary implements connect.Interceptor.
func (l limiting) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	if l.limits.PerSecond < 0 {
		return next
	}
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		who := From(ctx)
		if who.Grant&readers == 0 || who.nested {
			return next(ctx, req)
		}
		if wait, ok := l.limits.take(who.Identity.ID, time.Now()); !ok {
			return nil, l.refuse(wait)
		}
		return next(ctx, req)
	}
}

func (l limiting) refuse(wait time.Duration) error {
	err := connect.NewError(connect.CodeResourceExhausted,
		fmt.Errorf("more than %g requests per second by one identity: retry in %s", l.limits.PerSecond, wait))
	err.Meta().Set(client.RetryAfterHeader, strconv.FormatFloat(max(1, math.Ceil(wait.Seconds())), 'f', 0, 64))
	return err
}
