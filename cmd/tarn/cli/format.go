package cli

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
)

// Formats that most commands use.
var (
	enumText     = display.Enum
	durationText = display.Duration
	bytesText    = display.Bytes
	shellWord    = display.ShellWord
	fileWord     = command.FileWord
	placeText    = display.Place
)

// stampText formats a time in the user's zone. It returns "" for nil.
func stampText(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return command.LocalTime(t.AsTime())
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
		name := strings.ToLower(strings.TrimPrefix(string(v.Name()), display.EnumPrefix(zero)))
		if name == strings.ToLower(text) {
			return E(v.Number()), nil
		}
		known = append(known, name)
	}
	return zero, usage("%s: %q is not one of %s", flag, text, strings.Join(known, ", "))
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
