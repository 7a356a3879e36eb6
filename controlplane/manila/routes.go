package manila

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// route is one method of one path, such as "GET share-replicas/*/export-locations".
type route struct {
	path string
	span
	run func(context.Context, *call) (reply, error)
}

// table holds the routes by method and collection, those with fewer wildcards first.
type table map[string][]row

type row struct {
	route
	parts []string
}

func newTable(groups ...[]route) table {
	t := table{}
	for _, r := range slices.Concat(groups...) {
		method, path, _ := strings.Cut(r.path, " ")
		parts := strings.Split(path, "/")
		key := method + " " + parts[0]
		t[key] = append(t[key], row{r, parts})
	}
	for _, rows := range t {
		slices.SortStableFunc(rows, func(a, b row) int { return strings.Count(a.path, "*") - strings.Count(b.path, "*") })
	}
	return t
}

// find returns the route of a request, whose path may begin with a project.
func (t table) find(c *call) (*row, error) {
	parts := strings.Split(strings.Trim(strings.TrimPrefix(c.r.URL.EscapedPath(), "/v2"), "/"), "/")
	for i, part := range parts {
		var err error
		if parts[i], err = url.PathUnescape(part); err != nil {
			return nil, notFound()
		}
	}
	if found := t.match(c, parts); found != nil {
		return found, nil
	}
	if len(parts) < 2 {
		return nil, notFound()
	}
	found := t.match(c, parts[1:])
	if found == nil {
		return nil, notFound()
	}
	if !c.who.Operator && c.who.Project != "" && parts[0] != c.who.Project {
		return nil, refuse(http.StatusBadRequest, "Malformed request url")
	}
	c.project = parts[0]
	return found, nil
}

// match returns the most specific route for parts that exists in the request's microversion, or else
// one of another microversion, or nil. It stores the wildcards' values in c.vars.
func (t table) match(c *call, parts []string) (found *row) {
	rows := t[c.r.Method+" "+parts[0]]
	for i := range rows {
		if !rows[i].matches(parts) || found != nil && !rows[i].has(c.version) {
			continue
		}
		found = &rows[i]
		if found.has(c.version) {
			break
		}
	}
	if found == nil {
		return nil
	}
	c.vars = c.vars[:0]
	for i, part := range found.parts {
		if part == "*" {
			c.vars = append(c.vars, parts[i])
		}
	}
	return found
}

func (r *row) matches(parts []string) bool {
	return slices.EqualFunc(r.parts, parts, func(mine, given string) bool { return mine == given || mine == "*" && given != "" })
}

// forOperators wraps run so that callers who are not operators get a 403.
func forOperators(run func(context.Context, *call) (reply, error)) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		if !c.who.Operator {
			return reply{}, refuse(http.StatusForbidden, "Policy doesn't allow this to be performed.")
		}
		return run(ctx, c)
	}
}

// withOldPath returns rows plus, for those that begin with microversion 2.7, a route under the
// collection's earlier name old.
func withOldPath(old, name string, rows ...route) []route {
	for _, r := range rows {
		if r.since == 7 {
			rows = append(rows, route{strings.Replace(r.path, name, old, 1), span{until: 6}, r.run})
		}
	}
	return rows
}
