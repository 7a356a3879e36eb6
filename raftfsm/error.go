package raftfsm

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// Code classifies a refusal, so that callers need not parse its text.
type Code uint8

// The codes are named after the RPC codes to which the API maps them.
const (
	// NotFound: the named resource does not exist.
	NotFound Code = iota + 1
	// AlreadyExists: the id or name is taken by something else.
	AlreadyExists
	// Aborted: the caller planned on a revision or epoch that is gone; read again and retry.
	Aborted
	// FailedPrecondition: the state does not allow it now.
	FailedPrecondition
	// ResourceExhausted: a quota or limit is exceeded; Error.Quota names the quota.
	ResourceExhausted
	// InvalidArgument: the command is invalid in every state.
	InvalidArgument
	// Halted: this node stopped applying the log; FSM.Halted returns the cause.
	Halted
)

var codeNames = [...]string{
	"unknown", "not found", "already exists", "aborted", "failed precondition",
	"resource exhausted", "invalid argument", "halted",
}

// String returns the code's name, as stored in audit records.
func (c Code) String() string {
	if int(c) < len(codeNames) {
		return codeNames[c]
	}
	return codeNames[0]
}

// Error is a refusal: a normal, deterministic outcome of a command. It reaches
// callers through errors.As. Message is one sentence that names the rule and,
// where there is one, the next step.
type Error struct {
	Code Code
	// Reason is set with FailedPrecondition.
	Reason tarnv1.RefusalReason
	// Field of the request that broke the rule; empty when no single one did.
	Field   string
	Message string
	// Quota is set when a quota was exceeded.
	Quota *tarnv1.QuotaExceeded
}

// Error implements error.
func (e *Error) Error() string {
	if e.Field == "" {
		return e.Message
	}
	return e.Field + ": " + e.Message
}

func refuse(code Code, field, format string, args ...any) *Error {
	return &Error{Code: code, Field: field, Message: fmt.Sprintf(format, args...)}
}

// refuseFor returns the refusal of a command that the present state does not allow.
func refuseFor(reason tarnv1.RefusalReason, field, format string, args ...any) *Error {
	return &Error{Code: FailedPrecondition, Reason: reason, Field: field, Message: fmt.Sprintf(format, args...)}
}

func missing(field, kind, id string) *Error {
	return refuse(NotFound, field, "%s %q does not exist", kind, id)
}

// atRevision returns the record with an id, if it has the revision want. With 0 any revision will do.
func atRevision[T interface{ GetRevision() uint64 }](kind string, find func(string) (T, bool), id string, want uint64) (T, *Error) {
	record, ok := find(id)
	if !ok {
		return record, missing("id", kind, id)
	}
	if want != 0 && want != record.GetRevision() {
		return record, stale(kind, id, record.GetRevision(), want)
	}
	return record, nil
}

func stale(kind, id string, have, want uint64) *Error {
	return refuse(Aborted, "expected_revision",
		"%s %q is at revision %d, not %d; read it again and retry", kind, id, have, want)
}
