package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"connectrpc.com/connect"

	"tarn/agent"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// The exit codes are a stable interface; docs/reference/cli.md lists them.
const (
	exitOK          = 0
	exitFailure     = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitRefused     = 4
	exitUnavailable = 5
	exitNotAllowed  = 6
	exitInterrupted = 130
)

// failure is an error that the command line itself raises. It carries the exit code and a hint for the
// user.
type failure struct {
	code int
	err  error
	hint string
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

func (f *failure) next(format string, args ...any) *failure {
	f.hint = fmt.Sprintf(format, args...)
	return f
}

func fail(code int, format string, args ...any) *failure {
	return &failure{code: code, err: fmt.Errorf(format, args...)}
}

func usage(format string, args ...any) *failure { return fail(exitUsage, format, args...) }

// interrupted replaces err by one uniform error with exit code 130 if ctx was cancelled. It keeps
// agent.ErrStillMounted: a failed unmount during shutdown is a real failure.
func interrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil && !errors.Is(err, agent.ErrStillMounted) {
		return fail(exitInterrupted, "interrupted")
	}
	return err
}

func exitCode(err error) int {
	var f *failure
	if errors.As(err, &f) {
		return f.code
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return exitUnavailable
	}
	switch connect.CodeOf(err) {
	case connect.CodeInvalidArgument, connect.CodeOutOfRange:
		return exitUsage
	case connect.CodeNotFound:
		return exitNotFound
	case connect.CodeAlreadyExists, connect.CodeAborted, connect.CodeFailedPrecondition, connect.CodeResourceExhausted:
		return exitRefused
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return exitUnavailable
	case connect.CodePermissionDenied, connect.CodeUnauthenticated:
		return exitNotAllowed
	}
	return exitFailure
}

// report prints err to stderr, with its details and a hint, and returns the exit code.
func (a *app) report(err error) int {
	if v, printed := errors.AsType[verdict](err); printed {
		return int(v)
	}
	text := errorText(err)
	fmt.Fprintln(a.stderr, "tarn:", text)
	for _, v := range client.Violations(err) {
		if line := v.GetField() + ": " + v.GetRule(); line != text {
			fmt.Fprintln(a.stderr, "  "+line)
		}
	}
	printRefusals(a.stderr, err)
	printQuota(a.stderr, err)
	if hint := a.nextStep(err); hint != "" {
		fmt.Fprintln(a.stderr, "next:", hint)
	}
	return exitCode(err)
}

// errorText returns the message of err without the status code that Connect puts before an RPC error.
func errorText(err error) string {
	var rpc *connect.Error
	if !errors.As(err, &rpc) {
		return err.Error()
	}
	before, after, _ := strings.Cut(err.Error(), rpc.Error())
	return before + rpc.Message() + after
}

func printRefusals(w io.Writer, err error) {
	failed, ok := client.Detail[*tarnv1.PlacementFailure](err)
	if !ok || len(failed.GetRefusals()) == 0 {
		return
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "  POOL\tREFUSED BY\tREASON")
	for _, r := range failed.GetRefusals() {
		fmt.Fprintf(tw, "  %s\t%s\t%s\n", r.GetPool(), r.GetFilter(), r.GetReason())
	}
	tw.Flush()
}

func printQuota(w io.Writer, err error) {
	if q, ok := client.Detail[*tarnv1.QuotaExceeded](err); ok {
		fmt.Fprintf(w, "  %s: limit %d, in use %d, requested %d\n", q.GetKey(), q.GetLimit(), q.GetInUse(), q.GetRequested())
	}
}

func (a *app) nextStep(err error) string {
	var f *failure
	if errors.As(err, &f) {
		return f.hint
	}
	if failed, ok := client.Detail[*tarnv1.PlacementFailure](err); ok && len(failed.GetRefusals()) == 0 {
		return "see `tarn availability-zone list` and the type's extra specs in `tarn share-type show`, or ask an operator"
	} else if ok {
		return "compare with `tarn pool list` and the type's extra specs in `tarn share-type show`"
	}
	if _, ok := client.Detail[*tarnv1.QuotaExceeded](err); ok {
		return "free something, or ask an operator for `tarn quota set`; `tarn quota show` lists the use"
	}
	if _, ok := errors.AsType[*client.UnreachableError](err); ok {
		if a.api == nil {
			return "look whether it runs, and whether the address is right"
		}
		return "look whether they run, and at the addresses in " + a.configPath()
	}
	for _, v := range client.Violations(err) {
		switch v.GetField() {
		case "consent.reason":
			return "say why with --reason"
		case client.ReasonHeader:
			return "say why with --because"
		}
	}
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return "see `tarn status --stale` and the addresses in TARN_CONFIG; the same command may be repeated"
	case connect.CodePermissionDenied, connect.CodeUnauthenticated:
		if a.byToken {
			return "ask an operator for a token that is valid and has the needed role: `tarn user create NAME --role ROLE`"
		}
		return "use a certificate with the needed role; `openssl x509 -noout -ext subjectAltName` shows yours"
	case connect.CodeAborted:
		return "somebody else changed it meanwhile: look again and repeat"
	}
	return ""
}
