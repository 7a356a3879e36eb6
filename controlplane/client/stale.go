package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
)

// readRequest is a request with a consistency field, which any node can answer if stale data are
// allowed.
type readRequest interface {
	proto.Message
	GetConsistency() tarnv1.Consistency
}

// readOrStale sends a read to the leader, and falls back to a stale read from any node after
// Config.StaleAfter. For the same duration afterwards, further reads do not wait for a leader.
func (f *follower) readOrStale(ctx context.Context, req readRequest, run func(context.Context) (connect.AnyResponse, error)) (connect.AnyResponse, error) {
	if at := f.leaderless.Load(); at == nil || time.Since(*at) > f.cfg.StaleAfter {
		brief, cancel := context.WithTimeout(ctx, f.cfg.StaleAfter)
		res, err := run(brief)
		late := brief.Err() != nil && ctx.Err() == nil
		cancel()
		if _, nobody := errors.AsType[*UnreachableError](err); err == nil || !late || nobody {
			return res, err
		}
	}
	m := req.ProtoReflect()
	field := m.Descriptor().Fields().ByName("consistency")
	defer m.Set(field, m.Get(field))
	m.Set(field, protoreflect.ValueOfEnum(tarnv1.Consistency_CONSISTENCY_STALE.Number()))
	res, err := run(ctx)
	if err == nil || connect.IsWireError(err) && !IsLogNotApplied(err) {
		if at := f.leaderless.Load(); at == nil || time.Since(*at) > f.cfg.StaleAfter {
			f.leaderless.Store(new(time.Now()))
		}
		if f.cfg.Warn != nil {
			f.cfg.Warn("no leader answers, so this may be stale, and has nothing that hosts report; `tarn status` says why")
		}
	}
	return res, err
}

// ReadStale reports whether any read has fallen back to a node's own state, after Config.StaleAfter.
func (c *Client) ReadStale() bool { return c.follow != nil && c.follow.leaderless.Load() != nil }

// electionPatience is how long a stale read is repeated while nodes answer that they have not applied their logs.
const electionPatience = 2 * time.Second

// awaitsLogInVain reports whether an attempt has failed for a log that is not applied, as others did for too long.
func (c *call) awaitsLogInVain(err error) bool {
	if !IsLogNotApplied(err) {
		return false
	}
	c.notAppliedAt = cmp.Or(c.notAppliedAt, time.Now())
	return time.Since(c.notAppliedAt) > electionPatience
}

// IsLogNotApplied reports whether a stale read has failed because the node has heard no leader since its start.
func IsLogNotApplied(err error) bool {
	refusal, _ := Detail[*tarnv1.Refusal](err)
	return refusal.GetReason() == cause.LogNotApplied
}
