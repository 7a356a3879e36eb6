package manila

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// excludes returns a predicate that is true for a record that differs from the request's query in one
// of the named fields. Letter case is ignored.
func (v view[T]) excludes(c *call, names ...string) func(T) bool {
	return func(item T) bool {
		return slices.ContainsFunc(v, func(f field[T]) bool {
			want := c.query.Get(f.name)
			return want != "" && slices.Contains(names, f.name) && !strings.EqualFold(want, fmt.Sprint(f.of(c, item)))
		})
	}
}

// order returns the comparison function for the query's sort_key and sort_dir. Any field of the view
// can be the key; the default is newest first.
func (v view[T]) order(c *call) (func(a, b T) int, error) {
	key, down, err := (&query{c: c}).order("created_at")
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(v, func(f field[T]) bool { return f.name == key })
	if i < 0 {
		return nil, refuse(http.StatusBadRequest, "Invalid filter value: there is no sort_key %s.", key)
	}
	return compareBy(func(item T) string {
		value := v[i].of(c, item)
		if n, ok := value.(int64); ok {
			return fmt.Sprintf("%020d", n)
		}
		return string(appendValue(nil, value))
	}, down), nil
}
