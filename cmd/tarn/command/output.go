package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"

	"tarn/internal/display"
)

// PrintMachine prints a value as JSON or YAML, as --output selects. Protobuf messages and slices of
// them use the field names of the .proto files.
func (a *App) PrintMachine(w io.Writer, value any) error {
	a.printedMachine = true
	data, err := encodeJSON(value)
	if err != nil {
		return err
	}
	if a.Output == "yaml" {
		if data, err = yaml.JSONToYAML(data); err != nil {
			return fmt.Errorf("encode yaml: %w", err)
		}
		_, err = w.Write(data)
		return err
	}
	var pretty bytes.Buffer
	if err := json.Indent(&pretty, data, "", "  "); err != nil {
		return fmt.Errorf("indent json: %w", err)
	}
	pretty.WriteByte('\n')
	_, err = pretty.WriteTo(w)
	return err
}

// ForPeople reports whether the output is text, and neither JSON, YAML nor ids.
func (a *App) ForPeople() bool { return a.Output == "table" && !a.Quiet }

// PrintPlan prints the plan of a dry run as JSON or YAML, if --output selects one. People get it as text on stderr.
func (a *App) PrintPlan(plan any) error {
	if a.Output == "table" {
		return nil
	}
	return a.PrintMachine(a.Stdout, plan)
}

// WarnOfUnusedFormat warns if --output has asked for JSON or YAML, and the command has printed none.
func (a *App) WarnOfUnusedFormat() {
	if a.Output != "table" && !a.Quiet && !a.printedMachine {
		a.Warn("-o " + a.Output + " had no effect: this command has no result in that format")
	}
}

func encodeJSON(value any) ([]byte, error) {
	if m, ok := value.(proto.Message); ok {
		return MarshalProto(m)
	}
	if many, ok := value.([]proto.Message); ok {
		return marshalAll(many)
	}
	plain, err := json.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("encode json: %w", err)
	}
	return plain, nil
}

func marshalAll(items []proto.Message) ([]byte, error) {
	raw := make([]json.RawMessage, len(items))
	for i, item := range items {
		data, err := MarshalProto(item)
		if err != nil {
			return nil, err
		}
		raw[i] = data
	}
	return json.Marshal(raw)
}

// MarshalProto encodes a message as JSON, with the field names of the .proto files and with default values.
func MarshalProto(m proto.Message) ([]byte, error) {
	data, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode json: %w", err)
	}
	return data, nil
}

// result is the JSON or YAML output of a command that has no record to show.
type result struct {
	ID     string `json:"id"`
	Result string `json:"result"`
}

// PrintResult reports a completed action: the id with --quiet, otherwise the formatted text. For JSON
// and YAML it buffers the result until PrintResults.
func (a *App) PrintResult(id, format string, args ...any) {
	switch {
	case a.Quiet:
		fmt.Fprintln(a.Stdout, id)
	case a.Output != "table":
		a.results = append(a.results, result{id, fmt.Sprintf(format, args...)})
	default:
		fmt.Fprintf(a.Stdout, format+"\n", args...)
	}
}

// PrintResults prints the buffered results as one list. It is called once, when the command ends.
func (a *App) PrintResults() error {
	if len(a.results) == 0 {
		return nil
	}
	return a.PrintMachine(a.Stdout, a.results)
}

// Formats that most commands use.
var (
	Printable      = display.Printable
	PrintableLines = display.PrintableLines
	ShortDuration  = display.ShortDuration
	Plural         = display.Plural
)

// SomeOf lists the first few of many names.
func SomeOf(names []string) string {
	const shown = 5
	text := Printable(strings.Join(names[:min(len(names), shown)], ", "))
	if len(names) > shown {
		text += fmt.Sprintf(" and %d more", len(names)-shown)
	}
	return text
}

// FileWord returns a path as one word that a shell reads back and a terminal shows, whichever bytes it has.
func FileWord(path string) string {
	if utf8.ValidString(path) && Printable(path) == path {
		return display.ShellWord(path)
	}
	var b strings.Builder
	for _, c := range []byte(path) {
		if c < ' ' || c > '~' || c == '\\' || c == '\'' {
			fmt.Fprintf(&b, `\x%02x`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}

// LoadKey returns the command that loads the key of an encryption root. ZFS can ask for a passphrase, but not for a raw key.
func LoadKey(root, keyFormat string) string {
	if keyFormat == "passphrase" {
		return "zfs load-key -L prompt " + FileWord(root)
	}
	return "zfs load-key -L file:///PATH/OF/KEY " + FileWord(root)
}
