package gate

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/controlplane/consensus"
	"tarn/controlplane/identity"
	"tarn/controlplane/schedule"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ToConnect translates a handler's error into a Connect error with the right code. An unknown error
// becomes CodeInternal; its text is logged under the request id and never returned.
func ToConnect(err error, requestID string) *connect.Error {
	if rpc, ok := errors.AsType[*connect.Error](err); ok {
		return rpc
	}
	if bad, ok := errors.AsType[*InvalidError](err); ok {
		return withViolations(bad.Violations, bad)
	}
	if no, ok := errors.AsType[*deniedError](err); ok {
		if no.revoked {
			return withDetail(connect.CodePermissionDenied, no, &tarnv1.IdentityRevoked{})
		}
		return connect.NewError(connect.CodePermissionDenied, no)
	}
	if refused, ok := errors.AsType[*raftfsm.Error](err); ok {
		return fromState(refused)
	}
	if none, ok := errors.AsType[*schedule.Failure](err); ok {
		return withDetail(connect.CodeFailedPrecondition, none, &tarnv1.PlacementFailure{Refusals: none.Refusals, RefusedBy: none.Counts()})
	}
	if refusal, ok := errors.AsType[detailedError](err); ok {
		return withDetail(connect.CodeFailedPrecondition, refusal, refusal.Detail())
	}
	if specs, ok := errors.AsType[*extraspec.Error](err); ok {
		return withViolations(specs.Violations, specs)
	}
	return fromCluster(err, requestID)
}

// detailedError is a refusal that carries a machine-readable error detail.
type detailedError interface {
	error
	Detail() proto.Message
}

// fromState translates an error of the state machine.
func fromState(err *raftfsm.Error) *connect.Error {
	switch err.Code {
	case raftfsm.NotFound:
		return connect.NewError(connect.CodeNotFound, err)
	case raftfsm.AlreadyExists:
		return connect.NewError(connect.CodeAlreadyExists, err)
	case raftfsm.Aborted:
		return connect.NewError(connect.CodeAborted, err)
	case raftfsm.FailedPrecondition:
		return withField(connect.CodeFailedPrecondition, err)
	case raftfsm.InvalidArgument:
		return withField(connect.CodeInvalidArgument, err)
	case raftfsm.ResourceExhausted:
		if err.Quota == nil {
			return connect.NewError(connect.CodeResourceExhausted, err)
		}
		return withDetail(connect.CodeResourceExhausted, err, err.Quota)
	case raftfsm.Halted:
		return shortlyUnavailable(errors.New("this node has stopped applying the log, ask another"))
	}
	return connect.NewError(connect.CodeInternal, fmt.Errorf("state refused the request: code %v", err.Code))
}

// shortlyUnavailable returns a CodeUnavailable error that tells the client to retry in a second.
func shortlyUnavailable(err error) *connect.Error {
	refusal := connect.NewError(connect.CodeUnavailable, err)
	refusal.Meta().Set(client.RetryAfterHeader, "1")
	return refusal
}

// fromCluster translates errors of Raft, of join tokens and of contexts. Any other error becomes
// CodeInternal.
func fromCluster(err error, requestID string) *connect.Error {
	if other, ok := errors.AsType[*consensus.NotLeaderError](err); ok {
		return notLeader(other)
	}
	switch {
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return shortlyUnavailable(errors.New("outcome unknown, retry with the same id"))
	case errors.Is(err, consensus.ErrNotRunning), errors.Is(err, consensus.ErrBusy):
		return shortlyUnavailable(errors.New("node cannot take the request now, retry"))
	case errors.Is(err, consensus.ErrLogNotApplied):
		why := errors.New("this node has heard no leader since its start, so it knows no records")
		return shortlyUnavailable(&cause.Error{Reason: cause.LogNotApplied, Err: why})
	case errors.Is(err, consensus.ErrConflict):
		return connect.NewError(connect.CodeFailedPrecondition, err)
	case errors.Is(err, identity.ErrToken):
		return connect.NewError(connect.CodePermissionDenied, errors.New("join token refused: it is wrong, expired or used"))
	case errors.Is(err, context.DeadlineExceeded):
		return connect.NewError(connect.CodeDeadlineExceeded, errors.New("request ran out of time"))
	case errors.Is(err, context.Canceled):
		// A caller that cancelled never reads this. Any caller that does was cut off by the node's
		// shutdown.
		return shortlyUnavailable(errors.New("the node is stopping and the outcome unknown, retry with the same id"))
	}
	return connect.NewError(connect.CodeInternal, fmt.Errorf("internal error; the log has it under request id %s", requestID))
}

// notLeader returns the redirect to the leader. It names the leader in an error detail for tarn's own
// client, and in a header for other clients.
func notLeader(err *consensus.NotLeaderError) *connect.Error {
	code := connect.CodeFailedPrecondition
	if err.LeaderAddr == "" {
		// There is no leader yet, so a retry may succeed in a moment.
		code = connect.CodeUnavailable
	}
	rpc := withDetail(code, err, &tarnv1.NotLeader{LeaderId: err.LeaderID, LeaderAddress: err.LeaderAddr, Term: err.Term})
	if err.LeaderAddr != "" {
		rpc.Meta().Set(LeaderHeader, err.LeaderAddr)
	} else {
		rpc.Meta().Set(client.RetryAfterHeader, "1")
	}
	return rpc
}

func withField(code connect.Code, err *raftfsm.Error) *connect.Error {
	if err.Field == "" {
		return connect.NewError(code, err)
	}
	return withDetail(code, err, &tarnv1.FieldViolation{Field: err.Field, Rule: err.Message})
}

func withViolations(violations []*tarnv1.FieldViolation, cause error) *connect.Error {
	details := make([]proto.Message, len(violations))
	for i, v := range violations {
		details[i] = v
	}
	return withDetail(connect.CodeInvalidArgument, cause, details...)
}

func withDetail(code connect.Code, cause error, details ...proto.Message) *connect.Error {
	rpc := connect.NewError(code, cause)
	for _, d := range details {
		// Skip a detail that cannot be encoded; the error's message is still sent.
		if detail, err := connect.NewErrorDetail(d); err == nil {
			rpc.AddDetail(detail)
		}
	}
	return rpc
}

// Constructors for the errors of handlers. They use the state machine's error type.

// NotFound returns the error for a record that does not exist, or that belongs to another
// project.
func NotFound(kind, id string) error {
	return &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("%s %q does not exist", kind, id)}
}

// Refused returns the error for a request that the present state does not allow.
func Refused(reason tarnv1.RefusalReason, field, format string, args ...any) error {
	return &raftfsm.Error{Code: raftfsm.FailedPrecondition, Reason: reason, Field: field, Message: fmt.Sprintf(format, args...)}
}
