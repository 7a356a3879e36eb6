// Package display formats values and records for people, so that the command line and the web pages
// say the same.
package display

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Enum returns an enum value in Manila's spelling: lower case and without the protobuf prefix. It
// returns "" for the unspecified value.
func Enum(e protoreflect.Enum) string {
	value := e.Descriptor().Values().ByNumber(e.Number())
	if value == nil {
		return strconv.Itoa(int(e.Number()))
	}
	if e.Number() == 0 {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), EnumPrefix(e)))
}

// EnumPrefix returns the prefix that the names of all values of an enum have.
func EnumPrefix(e protoreflect.Enum) string {
	zero := string(e.Descriptor().Values().ByNumber(0).Name())
	return strings.TrimSuffix(zero, "UNSPECIFIED")
}

// Stamp formats a time as RFC 3339 in UTC. It returns "" for nil.
func Stamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().UTC().Format(time.RFC3339)
}

// Duration formats a duration briefly enough for a column: 850ms, 4.2s, 3m12s.
func Duration(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return ShortDuration(d.AsDuration())
}

// Bytes formats a size in binary units, as ZFS does. A negative size is "unknown".
func Bytes(n int64) string {
	if n < 0 {
		return "unknown"
	}
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	value, unit := float64(n)/1024, 0
	for value >= 1024 && unit < 4 {
		value, unit = value/1024, unit+1
	}
	return fmt.Sprintf("%.1f %ciB", value, "KMGTP"[unit])
}

// ShellWord quotes s for a POSIX shell unless it consists of safe characters only.
func ShellWord(s string) string {
	plain := func(r rune) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("@%+:,./_-", r)
	}
	if s != "" && !strings.ContainsFunc(s, func(r rune) bool { return !plain(r) }) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// Printable returns s as one line that is safe for a terminal: control characters, line separators and
// bidirectional overrides become "?". It returns "-" for an empty string.
func Printable(s string) string { return PrintableLines(strings.ReplaceAll(s, "\n", " ")) }

// PrintableLines is like Printable but keeps newlines.
func PrintableLines(s string) string {
	if s == "" {
		return "-"
	}
	return strings.Map(func(r rune) rune {
		if r != '\n' && unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return '?'
		}
		return r
	}, s)
}

// ShortDuration formats a duration with a precision that suits its length: 850ms, 4.2s, 3m12s.
func ShortDuration(d time.Duration) string {
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < time.Minute:
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// Plural returns n followed by noun, with an "s" unless n is 1.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// widestName is the longest name that lists show in full, in characters.
const widestName = 40

// Truncated cuts a name to widestName, so that one long name does not widen a whole list.
func Truncated(name string) string {
	if text := []rune(name); len(text) > widestName {
		return string(text[:widestName-1]) + "…"
	}
	return name
}
