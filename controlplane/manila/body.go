package manila

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// object is a JSON object in a request, with methods that read its fields. Absent and null are
// equivalent, as for Manila's clients. The first invalid field is recorded in err, so that a handler
// can read all fields and check once.
type object struct {
	fields map[string]any
	err    error
}

// object parses the request's body and returns the object under the first of keys that has one.
func (c *call) object(keys ...string) (*object, error) {
	fields, err := c.fields()
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if inner, ok := fields[key].(map[string]any); ok {
			return &object{fields: inner}, nil
		}
	}
	return nil, refuse(http.StatusUnprocessableEntity, "The request's body needs an object %q.", keys[0])
}

func (c *call) fields() (map[string]any, error) {
	data, err := c.body()
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	var fields map[string]any
	if err := decoder.Decode(&fields); err != nil || fields == nil {
		return nil, refuse(http.StatusBadRequest, "The request's body is not a JSON object.")
	}
	if _, err := decoder.Token(); err != io.EOF {
		return nil, refuse(http.StatusBadRequest, "The request's body has something after its JSON object.")
	}
	return fields, nil
}

func (o *object) fail(key, rule string) {
	if o.err == nil {
		o.err = refuse(http.StatusBadRequest, "Invalid input for field %s: %s.", key, rule)
	}
}

// text returns the string under the first of keys that has a value, or "".
func (o *object) text(keys ...string) string {
	for _, key := range keys {
		switch v := o.fields[key].(type) {
		case nil:
		case string:
			return v
		default:
			o.fail(key, "it has to be a string")
		}
	}
	return ""
}

// optionalText is like text, but returns nil if none of the keys has a value.
func (o *object) optionalText(keys ...string) *string {
	for _, key := range keys {
		if o.has(key) {
			text := o.text(key)
			return &text
		}
	}
	return nil
}

// nullableText is like optionalText, but returns a pointer to "" for an explicit null, which clears
// the value.
func (o *object) nullableText(keys ...string) *string {
	for _, key := range keys {
		if _, ok := o.fields[key]; ok {
			return new(o.text(keys...))
		}
	}
	return nil
}

// flag returns the boolean under key, false if it is absent. Like Manila it accepts words such as
// "yes" and "on".
func (o *object) flag(key string) bool {
	if !o.has(key) {
		return false
	}
	b, ok := parseBool(o.scalar(key, o.fields[key]))
	if !ok {
		o.fail(key, "it has to be true or false")
	}
	return b
}

func (o *object) has(key string) bool { return o.fields[key] != nil }

func (o *object) requiredText(key string) string {
	text := o.text(key)
	if text == "" {
		o.fail(key, "it is required")
	}
	return text
}

// reject records an error with reason if key is set. It is for Manila's fields that tarn does not
// support.
func (o *object) reject(key, reason string) {
	if o.has(key) && o.fields[key] != "" {
		o.fail(key, reason)
	}
}

// onlyHost returns the scheduler hint only_host. Hints are ignored unless the caller is an operator.
func (o *object) onlyHost(c *call) string {
	hints, _ := o.fields["scheduler_hints"].(map[string]any)
	if c.version < 67 || !c.who.Operator || len(hints) == 0 {
		return ""
	}
	inner := &object{fields: hints}
	host := inner.text("only_host")
	if inner.err != nil || host == "" || len(hints) > 1 {
		o.fail("scheduler_hints", "only_host is the only hint that is known")
	}
	return host
}

// enum returns the number of the enum value whose name is under key. names is indexed by number.
func (o *object) enum(key string, names []any) int {
	text := o.requiredText(key)
	for number, name := range names {
		if name == text {
			return number
		}
	}
	o.fail(key, "there is no such value")
	return 0
}

func (o *object) status() (tarnv1.Status, error) {
	return tarnv1.Status(o.enum("status", statuses)), o.err
}

// number returns the integer under key, 0 if it is absent. Like Python's int it also accepts a string.
func (o *object) number(key string) int64 {
	var text string
	switch v := o.fields[key].(type) {
	case nil:
		return 0
	case json.Number:
		text = v.String()
	case string:
		text = v
	}
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil {
		o.fail(key, "it has to be a whole number")
	}
	return n
}

func parseBool(text string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "1", "t", "true", "on", "y", "yes":
		return true, true
	case "0", "f", "false", "off", "n", "no":
		return false, true
	}
	return false, false
}

// pairs returns the object under key as a map of strings. Numbers and booleans are converted.
func (o *object) pairs(key string) map[string]string {
	if o.fields[key] == nil {
		return nil
	}
	inner, ok := o.fields[key].(map[string]any)
	if !ok {
		o.fail(key, "it has to be an object")
	}
	out := make(map[string]string, len(inner))
	for k, v := range inner {
		out[k] = o.scalar(key+"."+k, v)
	}
	return out
}

// scalar formats a string, number or boolean as Python's str does.
func (o *object) scalar(key string, v any) string {
	switch v := v.(type) {
	case string:
		return v
	case json.Number:
		return v.String()
	case bool:
		if v {
			return "True"
		}
		return "False"
	}
	o.fail(key, "it has to be a string")
	return ""
}

// action is one operation of POST .../action. The request's body has the action's name as its only
// key.
type action struct {
	name string
	span
	run func(context.Context, *call, *object) (reply, error)
}

// migrationActions are Manila's actions for migration, which tarn lacks at every microversion.
var migrationActions = []string{"os-migrate_share", "migrate_share", "migration_start", "migration_complete", "migration_cancel", "migration_get_progress", "reset_task_state"}

func actions(rows ...action) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		fields, err := c.fields()
		if err != nil {
			return reply{}, err
		}
		known := false
		for _, a := range rows {
			args, asked := fields[a.name]
			known = known || asked
			if !asked || len(fields) != 1 || !a.has(c.version) {
				continue
			}
			inner, ok := args.(map[string]any)
			if args != nil && !ok {
				return reply{}, refuse(http.StatusBadRequest, "Invalid input for field %s: it has to be an object.", a.name)
			}
			return a.run(ctx, c, &object{fields: inner})
		}
		if len(fields) == 1 && (known || slices.Contains(migrationActions, keysOf(fields)[0])) {
			return reply{}, notFound()
		}
		return reply{}, refuse(http.StatusBadRequest, "There is no such action: %s", strings.Join(keysOf(fields), ", "))
	}
}

// withOldActionNames returns each action twice: under its name from microversion 2.7 on, and with the
// prefix "os-" before.
func withOldActionNames(rows ...action) []action {
	out := make([]action, 0, 2*len(rows))
	for _, a := range rows {
		old := action{"os-" + a.name, span{since: a.since, until: 6}, a.run}
		a.since = max(a.since, 7)
		out = append(out, a, old)
	}
	return out
}
