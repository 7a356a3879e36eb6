package gate

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"unicode"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/audit"
	"tarn/internal/cause"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// Auditor is this node's audit file. *audit.File implements it.
type Auditor interface {
	// Intend records that a destructive call is about to run, and returns when the entry is on disk.
	// If it fails, the call is refused.
	Intend(audit.Entry) error
	// Denied records a refused call. An error is only logged; the call stays refused.
	Denied(audit.Entry) error
}

// isDestructive reports whether a procedure removes something permanently or grants rights. Such a
// call needs an intent in the audit file before any command is proposed.
func isDestructive(procedure string) bool {
	switch procedure {
	case tarnv1connect.MessageServiceDeleteMessageProcedure:
		return false // messages expire anyway
	case tarnv1connect.OperatorServiceCreateJoinTokenProcedure, tarnv1connect.AccessRuleServiceDenyAccessProcedure,
		tarnv1connect.OperatorServiceRotateGossipKeyProcedure, tarnv1connect.OperatorServiceRenewUserProcedure:
		return true
	}
	_, method, _ := strings.Cut(strings.TrimPrefix(procedure, "/"), "/")
	for _, verb := range []string{"Delete", "Purge", "Reset", "Promote", "Remove", "Unmanage", "Shrink", "Revoke", "CreateUser", "Dismiss", "SoftDelete", "Revert", "TakeOver", "ReplaceHost", "Rebalance", "Leave"} {
		if strings.HasPrefix(method, verb) {
			return true
		}
	}
	return false
}

// auditing is the interceptor that writes the intent of a destructive call to the audit file before
// the handler runs.
type auditing struct {
	UnaryOnly
	auditor Auditor
	logger  *slog.Logger
}

// WrapUnary implements connect.Interceptor.
func (a auditing) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		procedure := req.Spec().Procedure
		dryRun := matches(req.Any(), func(m interface{ GetDryRun() bool }) bool { return m.GetDryRun() })
		if !isDestructive(procedure) || dryRun {
			return next(ctx, req)
		}
		e := entryOf(From(ctx), procedure)
		if m, ok := req.Any().(proto.Message); ok {
			e.Details = audit.Details(m)
		}
		if err := a.auditor.Intend(e); err != nil {
			a.logger.ErrorContext(ctx, "the audit file cannot be written, a destructive call was refused", "procedure", procedure, "err", err)
			return nil, Refused(cause.Misconfigured, "", "the audit file of this node cannot be written, and without it no destructive call is taken: its log says why")
		}
		return next(ctx, req)
	}
}

func entryOf(who Caller, procedure string) audit.Entry {
	actor := who.Actor()
	if who.Grant == anonymous {
		actor = "nobody"
	}
	return audit.Entry{
		Actor: actor, Remote: who.remote, Via: who.via, Project: who.Project, Action: strings.TrimPrefix(procedure, "/"),
		RequestID: who.RequestID, Reason: who.Reason,
	}
}

// deny writes a refusal to the audit file if its cause is missing authentication or permission.
func (l logging) deny(ctx context.Context, who Caller, procedure string, refusal *connect.Error) {
	if c := refusal.Code(); c != connect.CodePermissionDenied && c != connect.CodeUnauthenticated {
		return
	}
	e := entryOf(who, procedure)
	e.Details = refusal.Message()
	if err := l.auditor.Denied(e); err != nil {
		l.logger.ErrorContext(ctx, "a refusal could not be written to the audit file", "err", err)
	}
}

// reasonOf returns the reason that the caller gave in a header for the audit log, or an error if it is
// too long or not printable.
func reasonOf(header http.Header) (string, error) {
	reason := header.Get(reasonHeader)
	if len(reason) > maxName {
		return "", Invalid(reasonHeader, "has %d bytes, %d are allowed", len(reason), maxName)
	}
	for _, r := range reason {
		if !unicode.IsPrint(r) {
			return "", Invalid(reasonHeader, "is printable text")
		}
	}
	return reason, nil
}
