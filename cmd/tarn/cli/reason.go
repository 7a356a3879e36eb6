package cli

import (
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"
)

// reasonFlag is the model of the flag that addReasonFlags adds.
type reasonFlag struct {
	Reason string `help:"Reason for the command, which is recorded in the audit log." placeholder:"TEXT"`
}

// addReasonFlags gives the flag --reason to each command that has none of its own.
func addReasonFlags(k *kong.Kong) error {
	parser, err := kong.New(new(reasonFlag), kong.NoDefaultHelp())
	if err != nil {
		return err
	}
	model := parser.Model.Flags[0]
	for _, node := range k.Model.Leaves(false) {
		if slices.ContainsFunc(slices.Concat(node.AllFlags(false)...), func(f *kong.Flag) bool { return f.Name == "reason" }) {
			continue
		}
		flag, value := *model, *model.Value
		flag.Value, value.Flag, value.Target = &value, &flag, reflect.ValueOf(new(string)).Elem()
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
