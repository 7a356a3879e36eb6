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
	tarnv1 "tarn/proto/tarn/v1"
)

// UnaryOnly implements the streaming methods of connect.Interceptor for all interceptors here. It
// refuses streams, so that a streaming method cannot pass through them unchecked.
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

// recovering is the interceptor that turns a panic into an internal error. It runs inside logging and
// measuring, so that these still see the call end.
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

// logging is the interceptor that gives each request an id, translates its error, and logs it.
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
		l.logCall(ctx, req.Spec().Procedure, who, time.Since(begun), err)
		if other, elsewhere := errors.AsType[*consensus.NotLeaderError](err); elsewhere {
			err = who.notLeaderError(other)
		}
		if err != nil {
			refusal := ToConnect(err, who.RequestID)
			l.deny(ctx, who, req.Spec().Procedure, refusal)
			return nil, withReason(refusal)
		}
		res.Header().Set(requestIDHeader, who.RequestID)
		return res, nil
	}
}

// logCall logs one finished call: an internal error at level Error, and everything else at level
// Debug, because agents call several times a second.
func (l logging) logCall(ctx context.Context, procedure string, who Caller, took time.Duration, err error) {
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

// requestID returns the id that the caller sent if it is a UUID, and otherwise a new one. Arbitrary
// text could be used to forge log lines.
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
		err := v.rules.check(req.Spec().Procedure, msg)
		if report, ok := msg.(*tarnv1.ReportRequest); ok && err != nil {
			v.rules.mendReport(report)
			err = v.rules.check(req.Spec().Procedure, msg)
		}
		if err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}
