package cli

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
)

// enumText returns an enum value in Manila's spelling: lower case and without the protobuf prefix. It
// returns "" for the unspecified value.
func enumText(e protoreflect.Enum) string {
	value := e.Descriptor().Values().ByNumber(e.Number())
	if value == nil {
		return strconv.Itoa(int(e.Number()))
	}
	if e.Number() == 0 {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), enumPrefix(e)))
}

func enumPrefix(e protoreflect.Enum) string {
	zero := string(e.Descriptor().Values().ByNumber(0).Name())
	return strings.TrimSuffix(zero, "UNSPECIFIED")
}

// parseEnum is the inverse of enumText. It returns the unspecified value for "".
func parseEnum[E interface {
	~int32
	protoreflect.Enum
}](flag, text string) (E, error) {
	var zero E
	if text == "" {
		return zero, nil
	}
	values := zero.Descriptor().Values()
	var known []string
	for i := range values.Len() {
		v := values.Get(i)
		if v.Number() == 0 {
			continue
		}
		name := strings.ToLower(strings.TrimPrefix(string(v.Name()), enumPrefix(zero)))
		if name == strings.ToLower(text) {
			return E(v.Number()), nil
		}
		known = append(known, name)
	}
	return zero, usage("%s: %q is not one of %s", flag, text, strings.Join(known, ", "))
}

func stampText(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().UTC().Format(time.RFC3339)
}

// durationText formats a duration briefly enough for a column: 850ms, 4.2s, 3m12s.
func durationText(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return command.ShortDuration(d.AsDuration())
}

// bytesText formats a size in binary units, as ZFS does. A negative size is "unknown".
func bytesText(n int64) string {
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

func guidText(guid uint64) string {
	if guid == 0 {
		return ""
	}
	return strconv.FormatUint(guid, 10)
}

func mapText(m map[string]string) string {
	lines := make([]string, 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		lines = append(lines, k+"="+m[k])
	}
	return strings.Join(lines, "\n")
}

func boolText(b bool) string { return strconv.FormatBool(b) }

// parsePairs parses key=value words into a map and rejects duplicate keys. Its errors begin with
// label.
func parsePairs(label string, words []string) (map[string]string, error) {
	out := make(map[string]string, len(words))
	for _, word := range words {
		k, v, ok := strings.Cut(word, "=")
		if !ok || k == "" {
			return nil, usage("%s: %q is not key=value", label, word)
		}
		if _, twice := out[k]; twice {
			return nil, usage("%s: key %q is given twice", label, k)
		}
		out[k] = v
	}
	return out, nil
}
