package client

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	tarnv1 "tarn/proto/tarn/v1"
)

// reading is a request that any node can answer.
type reading interface {
	proto.Message
	GetConsistency() tarnv1.Consistency
}

// orStale asks the leader, and after Config.StaleAfter any node. For as long again, further reads do not
// wait for a leader.
func (f *follower) orStale(ctx context.Context, req reading, run func(context.Context) (connect.AnyResponse, error)) (connect.AnyResponse, error) {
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
	if err == nil || connect.IsWireError(err) {
		if at := f.leaderless.Load(); at == nil || time.Since(*at) > f.cfg.StaleAfter {
			f.leaderless.Store(new(time.Now()))
		}
		if f.cfg.Warn != nil {
			f.cfg.Warn("no leader answers, so this may be stale, and has nothing that hosts report; `tarn status` says why")
		}
	}
	return res, err
}
