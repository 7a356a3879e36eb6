package gate

import (
	"cmp"
	"errors"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

var reasonOfCode = map[connect.Code]tarnv1.RefusalReason{
	connect.CodeInvalidArgument: cause.Invalid, connect.CodeNotFound: cause.NotFound, connect.CodeAlreadyExists: cause.Exists,
	connect.CodeAborted: cause.Changed, connect.CodeResourceExhausted: cause.Limit, connect.CodeFailedPrecondition: cause.Conflict,
	connect.CodeUnauthenticated: cause.Unauthenticated, connect.CodePermissionDenied: cause.Forbidden, connect.CodeUnimplemented: cause.Unsupported,
	connect.CodeUnavailable: cause.Unavailable, connect.CodeDeadlineExceeded: cause.Unavailable, connect.CodeCanceled: cause.Unavailable,
}

// withReason returns the error with a Refusal as its last detail, so that the others keep their places.
func withReason(rpc *connect.Error) *connect.Error {
	if has[*tarnv1.Refusal](rpc) {
		return rpc
	}
	out := *rpc // a handler may return the same error to many callers
	if detail, err := connect.NewErrorDetail(cause.Detail(refusalReason(rpc))); err == nil {
		out.AddDetail(detail)
	}
	return &out
}

func refusalReason(rpc *connect.Error) tarnv1.RefusalReason {
	if typed, ok := errors.AsType[*cause.Error](rpc); ok {
		return typed.Reason
	}
	switch state, _ := errors.AsType[*raftfsm.Error](rpc); {
	case state != nil && state.Reason != 0:
		return state.Reason
	case has[*tarnv1.QuotaExceeded](rpc):
		return cause.Quota
	case has[*tarnv1.PlacementFailure](rpc):
		return cause.NoPlace
	case has[*tarnv1.OwnerSilent](rpc):
		return cause.HostDown
	case rpc.Code() == connect.CodeFailedPrecondition && has[*tarnv1.NotLeader](rpc):
		return cause.NotLeader
	case rpc.Code() == connect.CodeResourceExhausted && state == nil:
		return cause.TooManyRequests
	}
	return cmp.Or(reasonOfCode[rpc.Code()], cause.Internal)
}

func has[T proto.Message](err error) bool {
	_, found := client.Detail[T](err)
	return found
}
