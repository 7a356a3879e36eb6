package stream

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"tarn/zfs"
)

// Errors of the protocol; test for them with errors.Is. Storage errors keep their class from package
// zfs.
var (
	// ErrNoCommon: the receiver has snapshots, none of them known to the source.
	ErrNoCommon = errors.New("no snapshot in common")
	// ErrEpoch: source and receiver are in different epochs; one has an outdated assignment.
	ErrEpoch = errors.New("other epoch")
	// ErrDenied: the source does not know the share or does not grant it.
	ErrDenied = errors.New("not granted")
	// ErrNothing: the source has no snapshot yet.
	ErrNothing = errors.New("source has no snapshot yet")
	// ErrStalled: no data arrived within the stall timeout.
	ErrStalled = errors.New("stream stalled")
	// ErrUnreachable: the source could not be reached, or the connection broke.
	ErrUnreachable = errors.New("source unreachable")
	// ErrUnknown: the other side failed in a way that it did not classify.
	ErrUnknown = errors.New("failed")
)

// DivergedError says that the receiver has snapshots newer than the newest
// common one. It wraps zfs.ErrDiverged.
type DivergedError struct {
	// Common is the newest GUID that both sides have.
	Common zfs.GUID
}

// Error returns a message that names the common snapshot.
func (e *DivergedError) Error() string {
	return fmt.Sprintf("history forked after %s: %v", e.Common, zfs.ErrDiverged)
}

// Unwrap returns zfs.ErrDiverged.
func (e *DivergedError) Unwrap() error { return zfs.ErrDiverged }

// RemoteError is a failure on the other host. It wraps its class.
type RemoteError struct {
	Class error
	// Text is the remote error message, at most 2 KiB.
	Text string
}

// Error returns the remote message, prefixed with "source: ".
func (e *RemoteError) Error() string { return "source: " + e.Text }

// Unwrap returns the error's class.
func (e *RemoteError) Unwrap() error { return e.Class }

type class struct {
	name string
	err  error
}

// classes returns the error classes with their names on the wire. Never reuse a name for another
// meaning. The order matters: the first class that matches is sent.
func classes() []class {
	return []class{
		{"diverged", zfs.ErrDiverged}, {"no_common", ErrNoCommon}, {"epoch", ErrEpoch}, {"denied", ErrDenied},
		{"nothing", ErrNothing}, {"stalled", ErrStalled}, {"unreachable", ErrUnreachable},
		{"invalid", zfs.ErrInvalid}, {"not_exist", zfs.ErrNotExist}, {"exists", zfs.ErrExists}, {"busy", zfs.ErrBusy},
		{"held", zfs.ErrHeld}, {"has_clones", zfs.ErrHasClones}, {"has_snapshots", zfs.ErrHasSnapshots},
		{"no_space", zfs.ErrNoSpace}, {"quota", zfs.ErrQuota}, {"modified", zfs.ErrModified},
		{"not_latest", zfs.ErrNotLatest}, {"resumable", zfs.ErrResumable}, {"not_resumable", zfs.ErrNotResumable},
		{"truncated", zfs.ErrStreamTruncated}, {"corrupt", zfs.ErrStreamCorrupt}, {"token", zfs.ErrTokenInvalid},
		{"base_missing", zfs.ErrBaseMissing}, {"pool", zfs.ErrPoolUnavailable}, {"permission", zfs.ErrPermission},
		{"unsupported", zfs.ErrUnsupported}, {"read_only", zfs.ErrReadOnly}, {"not_mounted", zfs.ErrNotMounted},
		{"stream_flags", zfs.ErrStreamFlags}, {"stream_refused", zfs.ErrStreamRefused}, {"key", zfs.ErrKey},
		{"hung", zfs.ErrHung}, {"tool_missing", zfs.ErrToolMissing}, {"unreadable", zfs.ErrUnreadable},
		{"unknown", ErrUnknown},
	}
}

type wireError struct {
	Class  string   `json:"class"`
	Text   string   `json:"text"`
	Common zfs.GUID `json:"common,omitempty"`
}

const maxErrorText = 2 << 10

// encodeError encodes err as one line of JSON that is valid in an HTTP header.
func encodeError(err error) []byte {
	w := wireError{Class: "unknown", Text: printable(err.Error())}
	if len(w.Text) > maxErrorText {
		w.Text = strings.ToValidUTF8(w.Text[:maxErrorText], "")
	}
	for _, c := range classes() {
		if errors.Is(err, c.err) {
			w.Class = c.name
			break
		}
	}
	if d, ok := errors.AsType[*DivergedError](err); ok {
		w.Common = d.Common
	}
	return encode(w)
}

// printable replaces control characters and invalid UTF-8, so that text is valid in an HTTP header.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
}

// decodeError is the inverse of encodeError. Malformed data yields an error of class ErrUnknown.
func decodeError(data []byte) error {
	var w wireError
	if err := decodeStrict(strings.NewReader(string(data)), maxHeaderBytes, &w); err != nil {
		return &RemoteError{Class: ErrUnknown, Text: "answer without a readable error"}
	}
	if w.Class == "diverged" && w.Common != 0 {
		return &DivergedError{Common: w.Common}
	}
	for _, c := range classes() {
		if c.name == w.Class {
			return &RemoteError{Class: c.err, Text: w.Text}
		}
	}
	return &RemoteError{Class: ErrUnknown, Text: w.Text}
}

// httpStatus maps an error to an HTTP status, as an aid to debugging. Clients read the error class
// from the body.
func httpStatus(err error) int {
	switch {
	case errors.Is(err, ErrDenied):
		return http.StatusForbidden
	case errors.Is(err, zfs.ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, zfs.ErrNotExist), errors.Is(err, ErrNothing):
		return http.StatusNotFound
	case errors.Is(err, ErrEpoch), errors.Is(err, zfs.ErrDiverged), errors.Is(err, ErrNoCommon),
		errors.Is(err, zfs.ErrTokenInvalid):
		return http.StatusConflict
	}
	return http.StatusInternalServerError
}
