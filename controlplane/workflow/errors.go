package workflow

import (
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
)

// refusal is an error of a workflow, to which next adds the advice on how to go on.
type refusal struct{ err *connect.Error }

func refuse(code connect.Code, format string, args ...any) refusal {
	return refusal{connect.NewError(code, fmt.Errorf(format, args...))}
}

func refused(reason tarnv1.RefusalReason, format string, args ...any) refusal {
	return refusal{connect.NewError(connect.CodeFailedPrecondition, &cause.Error{Reason: reason, Err: fmt.Errorf(format, args...)})}
}
func (r refusal) next(format string, args ...any) error {
	// A detail that cannot be encoded is left out; the message is still sent.
	if detail, err := connect.NewErrorDetail(&tarnv1.NextStep{Text: fmt.Sprintf(format, args...)}); err == nil {
		r.err.AddDetail(detail)
	}
	return r.err
}

// messageOf returns the text of err without its status code.
func messageOf(err error) string {
	if rpc, ok := errors.AsType[*connect.Error](err); ok {
		return rpc.Message()
	}
	return err.Error()
}

// interrupts reports whether err says that the cluster did not answer, and nothing about the request.
// A workflow returns such an error unchanged, so that its caller tries again.
func interrupts(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return true
	}
	_, follower := client.Detail[*tarnv1.NotLeader](err)
	return follower
}

// Refusal returns the text of err if it is about one step of a workflow, and otherwise err, which may be nil.
func Refusal(err error) (string, error) {
	if err == nil || interrupts(err) {
		return "", err
	}
	return messageOf(err), nil
}

// explained returns err with prefix before its message, and with its code and details.
func explained(prefix string, err error) refusal {
	out := refuse(connect.CodeOf(err), "%s%s", prefix, messageOf(err))
	if rpc, ok := errors.AsType[*connect.Error](err); ok {
		for _, detail := range rpc.Details() {
			out.err.AddDetail(detail)
		}
	}
	return out
}

// after says which steps were complete when err happened. It returns nil for nil.
func after(done string, err error) error {
	if err == nil || interrupts(err) {
		return err
	}
	return explained(done+": ", err).err
}
