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

// object is a part of a request's JSON. Absent and null are the same to Manila's clients. The
// first value of a wrong kind is kept in err, so that a request is read in one go.
type object struct {
	fields map[string]any
	err    error
}

// object reads the request's object under one of its names.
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

// text returns the first of the keys that has a value.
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

// given is like text, and nil without a value.
func (o *object) given(keys ...string) *string {
	for _, key := range keys {
		if o.has(key) {
			text := o.text(key)
			return &text
		}
	}
	return nil
}

// changed is like given, where null takes the value away.
func (o *object) changed(keys ...string) *string {
	for _, key := range keys {
		if _, ok := o.fields[key]; ok {
			return new(o.text(keys...))
		}
	}
	return nil
}

// yes also takes the words that Manila does.
func (o *object) yes(key string) bool {
	if !o.has(key) {
		return false
	}
	b, ok := boolean(o.scalar(key, o.fields[key]))
	if !ok {
		o.fail(key, "it has to be true or false")
	}
	return b
}

func (o *object) has(key string) bool { return o.fields[key] != nil }

func (o *object) needed(key string) string {
	text := o.text(key)
	if text == "" {
		o.fail(key, "it is required")
	}
	return text
}

// without refuses what tarn does not have.
func (o *object) without(key, reason string) {
	if o.has(key) && o.fields[key] != "" {
		o.fail(key, reason)
	}
}

// onlyHost reads the scheduler's hint; it is ignored without the right to give it.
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

// word reads the number of an enum's name.
func (o *object) word(key string, names []any) int {
	text := o.needed(key)
	for number, name := range names {
		if name == text {
			return number
		}
	}
	o.fail(key, "there is no such value")
	return 0
}

func (o *object) status() (tarnv1.Status, error) {
	return tarnv1.Status(o.word("status", statuses)), o.err
}

// number also takes a string, as Python's int does.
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

func boolean(text string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "1", "t", "true", "on", "y", "yes":
		return true, true
	case "0", "f", "false", "off", "n", "no":
		return false, true
	}
	return false, false
}

// pairs reads an object whose values are strings; numbers and booleans become some.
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

// scalar writes a value as Python does.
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

// action is one of the verbs of POST .../action, whose body has its name as the only key.
type action struct {
	name string
	span
	run func(context.Context, *call, *object) (reply, error)
}

// migrationActions are Manila's, which tarn lacks at every microversion.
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
			return reply{}, missing()
		}
		return reply{}, refuse(http.StatusBadRequest, "There is no such action: %s", strings.Join(keysOf(fields), ", "))
	}
}

// renamed gives actions the names that they have had since 2.7 and, with a prefix, before.
func renamed(rows ...action) []action {
	out := make([]action, 0, 2*len(rows))
	for _, a := range rows {
		old := action{"os-" + a.name, span{since: a.since, until: 6}, a.run}
		a.since = max(a.since, 7)
		out = append(out, a, old)
	}
	return out
}
