package cli

import (
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"
)

// addReasonFlags gives the flag --reason to each command that has none of its own.
func addReasonFlags(k *kong.Kong) error {
	because := k.Model.Flags[slices.IndexFunc(k.Model.Flags, func(f *kong.Flag) bool { return f.Name == "because" })]
	for _, node := range k.Model.Leaves(false) {
		if slices.ContainsFunc(slices.Concat(node.AllFlags(false)...), func(f *kong.Flag) bool { return f.Name == "reason" }) {
			continue
		}
		flag, value := *because, *because.Value
		flag.Value, value.Flag, value.Name, value.Target = &value, &flag, "reason", reflect.ValueOf(new(string)).Elem()
		flag.Hidden = onlyReads(node)
		node.Flags = append(node.Flags, &flag)
	}
	return nil
}

func onlyReads(node *kong.Node) bool {
	return slices.Contains([]string{"list", "show", "status", "history", "doctor", "version"}, node.Name) || node.Parent.Name == "file"
}

// maxReason is the limit of the header with the reason, in bytes. The reason of a request itself may be longer.
const maxReason = 255

// givenReason returns the value of --reason as a header can carry it, or "" if the flag was not given.
func givenReason(parsed *kong.Context) string {
	for _, p := range parsed.Path {
		if p.Flag != nil && p.Flag.Name == "reason" && reflect.Indirect(p.Flag.Target).Kind() == reflect.String {
			text := strings.Join(strings.FieldsFunc(reflect.Indirect(p.Flag.Target).String(), func(r rune) bool { return !unicode.IsPrint(r) }), " ")
			return strings.TrimSpace(strings.ToValidUTF8(text[:min(len(text), maxReason)], ""))
		}
	}
	return ""
}
