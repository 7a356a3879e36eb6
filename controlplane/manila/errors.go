package manila

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

// fault is an error with the HTTP status that Manila would use.
type fault struct {
	code    int
	message string
	retry   string // value of the header Retry-After
}

// Error implements error.
func (f *fault) Error() string { return f.message }

func refuse(code int, format string, args ...any) error {
	return &fault{code: code, message: fmt.Sprintf(format, args...)}
}

// notFound returns the generic 404. It is also used for a route that the requested microversion lacks.
func notFound() error { return refuse(http.StatusNotFound, "The resource could not be found.") }

// faultNames maps a status to the key of the error in the JSON body. Any other status uses
// computeFault.
var faultNames = map[int]string{
	http.StatusBadRequest:            "badRequest",
	http.StatusUnauthorized:          "unauthorized",
	http.StatusForbidden:             "forbidden",
	http.StatusNotFound:              "itemNotFound",
	http.StatusMethodNotAllowed:      "badMethod",
	http.StatusConflict:              "conflictingRequest",
	http.StatusRequestEntityTooLarge: "overLimit",
	http.StatusUnsupportedMediaType:  "badMediaType",
	http.StatusNotImplemented:        "notImplemented",
	http.StatusServiceUnavailable:    "serviceUnavailable",
}

// codes maps the services' error codes to HTTP statuses. That for FailedPrecondition depends on the
// request; see call.refused.
var codes = map[connect.Code]int{
	connect.CodeInvalidArgument:   http.StatusBadRequest,
	connect.CodeNotFound:          http.StatusNotFound,
	connect.CodeAlreadyExists:     http.StatusConflict,
	connect.CodeAborted:           http.StatusConflict,
	connect.CodeResourceExhausted: http.StatusRequestEntityTooLarge,
	connect.CodeUnauthenticated:   http.StatusUnauthorized,
	connect.CodePermissionDenied:  http.StatusForbidden,
	connect.CodeUnimplemented:     http.StatusNotImplemented,
	connect.CodeUnavailable:       http.StatusServiceUnavailable,
	connect.CodeDeadlineExceeded:  http.StatusServiceUnavailable,
	connect.CodeCanceled:          http.StatusServiceUnavailable,
}

// faultOf translates any error into a fault. refused is the HTTP status to use for FailedPrecondition.
func faultOf(err error, refused int) *fault {
	if f, ok := errors.AsType[*fault](err); ok {
		return f
	}
	rpc, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return &fault{code: http.StatusInternalServerError, message: "The server has either erred or is incapable of performing the requested operation."}
	}
	f := &fault{code: codes[rpc.Code()], message: rpc.Message(), retry: rpc.Meta().Get("Retry-After")}
	switch {
	case rpc.Code() == connect.CodeFailedPrecondition:
		f.code = refused
		if v, ok := detailOf[*tarnv1.FieldViolation](err); ok {
			f.message = v.GetRule() // omit the field's name, which is that of tarn.v1
		}
	case rpc.Code() == connect.CodeInvalidArgument && violatesField(err, "id", "share_id", "snapshot_id"):
		// Manila accepts any text as an id, so a malformed id is a 404.
		f.code, f.message = http.StatusNotFound, "There is nothing with this id."
	case f.code == 0:
		f.code = http.StatusInternalServerError
	case f.code == http.StatusRequestEntityTooLarge && f.retry == "":
		f.retry = "0"
	case f.code == http.StatusServiceUnavailable && f.retry == "":
		f.retry = "1"
	}
	return f
}

// detailOf returns the first error detail of type M in a service's error.
func detailOf[M any](err error) (found M, ok bool) {
	rpc, isRPC := errors.AsType[*connect.Error](err)
	if !isRPC {
		return found, false
	}
	for _, d := range rpc.Details() {
		if m, err := d.Value(); err == nil {
			if found, ok = m.(M); ok {
				return found, true
			}
		}
	}
	return found, false
}

// violatesField reports whether the first field violation in err concerns one of fields.
func violatesField(err error, fields ...string) bool {
	v, ok := detailOf[*tarnv1.FieldViolation](err)
	return ok && slices.Contains(fields, v.GetField())
}

func (f *fault) write(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	if f.code == http.StatusUnauthorized {
		// Use the format of Keystone's middleware, which checks tokens in front of Manila.
		h.Set("WWW-Authenticate", "Keystone")
		w.WriteHeader(f.code)
		_, _ = w.Write(append(appendString([]byte(`{"error":{"code":401,"title":"Unauthorized","message":`), f.message), "}}"...))
		return
	}
	name := faultNames[f.code]
	if name == "" {
		name = "computeFault"
	}
	out := append([]byte(`{"`+name+`":{"code":`), strconv.Itoa(f.code)...)
	out = appendString(append(out, `,"message":`...), f.message)
	if f.retry != "" {
		h.Set("Retry-After", f.retry)
	}
	if f.code == http.StatusRequestEntityTooLarge {
		out = appendString(append(out, `,"retryAfter":`...), f.retry)
	}
	w.WriteHeader(f.code)
	_, _ = w.Write(append(out, "}}"...))
}
