package gate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/consensus"
)

// UnaryOnly is the streaming half of every interceptor here. It refuses streams. tarn.v1 has
// none, and a new one must not pass unchecked.
type UnaryOnly struct{}

// WrapStreamingClient implements connect.Interceptor.
func (UnaryOnly) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor.
func (UnaryOnly) WrapStreamingHandler(connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(context.Context, connect.StreamingHandlerConn) error {
		return connect.NewError(connect.CodeUnimplemented, errors.New("streams are not served"))
	}
}

// recovering turns a panic of what follows it into an internal error. It stands
// behind logging and measuring, which would otherwise not see the call end.
type recovering struct{ UnaryOnly }

// WrapUnary implements connect.Interceptor.
func (recovering) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (res connect.AnyResponse, err error) {
		defer func() {
			if v := recover(); v != nil {
				err = &panicError{value: v, stack: debug.Stack()}
			}
		}()
		return next(ctx, req)
	}
}

type panicError struct {
	value any
	stack []byte
}

// Error implements error; the text is for the log only.
func (e *panicError) Error() string { return fmt.Sprintf("handler panicked: %v\n%s", e.value, e.stack) }

// logging gives each request an id, translates its error, and writes one line.
type logging struct {
	UnaryOnly
	logger  *slog.Logger
	auditor Auditor
}

// WrapUnary implements connect.Interceptor.
func (l logging) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		who := From(ctx)
		who.RequestID = requestID(req.Header().Get(requestIDHeader))
		begun := time.Now()
		var res connect.AnyResponse
		var err error
		if who.Reason, err = reasonOf(req.Header()); err == nil {
			res, err = next(withCaller(ctx, who), req)
		}
		l.line(ctx, req.Spec().Procedure, who, time.Since(begun), err)
		if other, elsewhere := errors.AsType[*consensus.NotLeaderError](err); elsewhere {
			err = who.told(other)
		}
		if err != nil {
			refusal := ToConnect(err, who.RequestID)
			l.deny(ctx, who, req.Spec().Procedure, refusal)
			return nil, refusal
		}
		res.Header().Set(requestIDHeader, who.RequestID)
		return res, nil
	}
}

// line logs failures of the server as errors, everything else for debugging only:
// agents call several times a second.
func (l logging) line(ctx context.Context, procedure string, who Caller, took time.Duration, err error) {
	level := slog.LevelDebug
	code := "ok"
	if err != nil {
		rpc := ToConnect(err, who.RequestID)
		code = rpc.Code().String()
		if rpc.Code() == connect.CodeInternal {
			level = slog.LevelError
		}
	}
	if !l.logger.Enabled(ctx, level) {
		return
	}
	l.logger.Log(ctx, level, "request", "procedure", procedure, "request_id", who.RequestID,
		"actor", who.Actor(), "code", code, "took", took, "err", err)
}

// requestID keeps the caller's id if it is a UUID, so that a log line cannot be forged with it.
func requestID(given string) string {
	if id, err := uuid.Parse(given); err == nil {
		return id.String()
	}
	return uuid.NewString()
}

// measuring reports each call to the metrics hook.
type measuring struct {
	UnaryOnly
	measure func(procedure, code string, took time.Duration)
}

// WrapUnary implements connect.Interceptor.
func (m measuring) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		begun := time.Now()
		res, err := next(ctx, req)
		code := "ok"
		if err != nil {
			code = ToConnect(err, "").Code().String()
		}
		m.measure(req.Spec().Procedure, code, time.Since(begun))
		return res, err
	}
}

// validating refuses malformed requests before a handler sees them.
type validating struct {
	UnaryOnly
	rules rules
}

// WrapUnary implements connect.Interceptor.
func (v validating) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		msg, ok := req.Any().(proto.Message)
		if !ok {
			return nil, errors.New("request is not a protobuf message")
		}
		if err := v.rules.check(req.Spec().Procedure, msg); err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}
