package command

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"
)

// The exit codes are a stable interface; docs/reference/cli.md lists them.
const (
	ExitOK          = 0
	ExitFailure     = 1
	ExitUsage       = 2
	ExitNotFound    = 3
	ExitRefused     = 4
	ExitUnavailable = 5
	ExitNotAllowed  = 6
	ExitInterrupted = 130
)

// Failure is an error that the command line itself raises.
type Failure struct {
	code int
	err  error
	// Hint tells the user the next step. It may be empty.
	Hint string
}

// Error implements error.
func (f *Failure) Error() string { return f.err.Error() }

// Unwrap returns the formatted error.
func (f *Failure) Unwrap() error { return f.err }

// Next sets the hint and returns f.
func (f *Failure) Next(format string, args ...any) *Failure {
	f.Hint = fmt.Sprintf(format, args...)
	return f
}

// Fail returns a Failure with the given exit code. The format is that of fmt.Errorf.
func Fail(code int, format string, args ...any) *Failure {
	return &Failure{code: code, err: fmt.Errorf(format, args...)}
}

// Usage returns a Failure for wrong usage or an invalid value.
func Usage(format string, args ...any) *Failure { return Fail(ExitUsage, format, args...) }

// ExitCode returns the exit code for err: that of a Failure, or the one for an RPC's status code.
func ExitCode(err error) int {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f.code
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return ExitUnavailable
	}
	switch connect.CodeOf(err) {
	case connect.CodeInvalidArgument, connect.CodeOutOfRange:
		return ExitUsage
	case connect.CodeNotFound:
		return ExitNotFound
	case connect.CodeAlreadyExists, connect.CodeAborted, connect.CodeFailedPrecondition, connect.CodeResourceExhausted:
		return ExitRefused
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return ExitUnavailable
	case connect.CodePermissionDenied, connect.CodeUnauthenticated:
		return ExitNotAllowed
	}
	return ExitFailure
}

// ErrorText returns the message of err without the status code that Connect puts before an RPC error.
func ErrorText(err error) string {
	var rpc *connect.Error
	if !errors.As(err, &rpc) {
		return err.Error()
	}
	before, after, _ := strings.Cut(err.Error(), rpc.Error())
	return before + rpc.Message() + after
}

// EndOfWatch returns nil if ctx was cancelled and err otherwise: Ctrl-C is the normal way to end a
// watch.
func EndOfWatch(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}
