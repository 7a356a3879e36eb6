package manila

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// field of a record of type T in JSON.
type field[T any] struct {
	name string
	span
	admin bool // for operators alone
	of    func(*call, T) any
}

// view is how a record looks: each field in the versions that have it.
type view[T any] []field[T]

func (v view[T]) append(b []byte, c *call, item T) []byte {
	b = append(b, '{')
	first := true
	for i := range v {
		f := &v[i]
		if !f.has(c.version) || f.admin && !c.who.Operator {
			continue
		}
		if !first {
			b = append(b, ',')
		}
		first = false
		b = append(append(append(b, '"'), f.name...), '"', ':')
		b = appendValue(b, f.of(c, item))
	}
	return append(b, '}')
}

func (v view[T]) appendAll(b []byte, c *call, items []T) []byte {
	b = append(b, '[')
	for i, item := range items {
		if i > 0 {
			b = append(b, ',')
		}
		b = v.append(b, c, item)
	}
	return append(b, ']')
}

func appendValue(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case string:
		return appendString(b, v)
	case bool:
		return strconv.AppendBool(b, v)
	case int64:
		return strconv.AppendInt(b, v, 10)
	case *timestamppb.Timestamp:
		if v == nil {
			return append(b, "null"...)
		}
		return v.AsTime().AppendFormat(b, `"`+timeFormat+`"`)
	case map[string]string:
		return appendPairs(b, v)
	case raw:
		return append(b, v...)
	}
	text, err := json.Marshal(v)
	if err != nil {
		return append(b, "null"...)
	}
	return append(b, text...)
}

// raw is JSON already.
type raw []byte

// timeFormat is Python's isoformat in UTC, without a zone.
const timeFormat = "2006-01-02T15:04:05.000000"

func appendPairs(b []byte, pairs map[string]string) []byte {
	b = append(b, '{')
	for i, key := range slices.Sorted(maps.Keys(pairs)) {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendString(append(appendString(b, key), ':'), pairs[key])
	}
	return append(b, '}')
}

// appendString writes a string of JSON; almost all have nothing to escape.
func appendString(b []byte, s string) []byte {
	if strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }) {
		// Strings can always be encoded.
		text, _ := json.Marshal(s)
		return append(b, text...)
	}
	return append(append(append(b, '"'), s...), '"')
}

// orNull is null for what is empty.
func orNull(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// words are the names of an enum as Manila writes them; its zero value is null.
func words(names map[int32]string, prefix string) []any {
	out := make([]any, len(names))
	for number, name := range names {
		if number != 0 {
			out[number] = strings.ToLower(strings.TrimPrefix(name, prefix))
		}
	}
	return out
}

// links of a record; the second is the one without a version.
func (c *call) links(collection, id string) any {
	project := ""
	if c.project != "" {
		project = "/" + url.PathEscape(c.project)
	}
	at, rest := origin(c.r), project+"/"+collection+"/"+id
	b := appendString([]byte(`[{"rel":"self","href":`), at+"/v2"+rest)
	b = appendString(append(b, `},{"rel":"bookmark","href":`...), at+rest)
	return raw(append(b, "}]"...))
}

func nothing[T any](*call, T) any { return nil }

// one answers a record under a key.
func one[T any](c *call, code int, key string, v view[T], item T, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	b := append(append([]byte(`{"`), key...), `":`...)
	return reply{code, append(v.append(b, c, item), '}')}, nil
}

// many answers a list of records under a key.
func many[T any](c *call, key string, v view[T], items []T, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	b := append(append(make([]byte, 0, 1024), `{"`...), key...)
	return reply{http.StatusOK, append(v.appendAll(append(b, `":`...), c, items), '}')}, nil
}

func accepted(err error) (reply, error) { return reply{code: http.StatusAccepted}, err }

// with returns the view with more fields.
func (v view[T]) with(more ...field[T]) view[T] { return slices.Concat(v, more) }

// pick returns the view with some of its fields.
func (v view[T]) pick(names ...string) view[T] {
	return slices.DeleteFunc(slices.Clone(v), func(f field[T]) bool { return !slices.Contains(names, f.name) })
}

// without returns the view without a field.
func (v view[T]) without(name string) view[T] {
	return slices.DeleteFunc(slices.Clone(v), func(f field[T]) bool { return f.name == name })
}
