package manila

import (
	"maps"
	"net/http"
	"slices"
	"strconv"

	"connectrpc.com/connect"
)

// maxPage is the maximum number of records in a response.
const maxPage = 1000

// listing describes how to fetch, filter and sort the records of a list.
type listing[T any] struct {
	// next fetches one page from a service. It also returns the next page's token and the total number
	// of records.
	next func(limit int32, token string) (page []T, following string, total int32, err error)
	// keep is an additional filter that the service does not support; nil for none.
	keep func(T) bool
	// less is a sort order that the service does not support; nil for none.
	less func(a, b T) int
	// newest fetches the newest records and their total number, for a query that keep and less add nothing to; nil for none.
	newest func(limit int32) (page []T, total int32, err error)
	// complete adds to the records of the answer what the service does not give; nil for nothing.
	complete func([]T)
}

// window parses the query parameters limit and offset.
func (c *call) window() (limit, offset int, err error) {
	for key, to := range map[string]*int{"limit": &limit, "offset": &offset} {
		text := c.query.Get(key)
		if text == "" {
			continue
		}
		if *to, err = strconv.Atoi(text); err != nil || *to < 0 || *to > 1<<31-1 {
			return 0, 0, refuse(http.StatusBadRequest, "%s must be an integer and not negative.", key)
		}
	}
	if limit == 0 || limit > maxPage {
		limit = maxPage
	}
	return limit, offset, nil
}

// hasOnly reports whether the query has no parameter but those of the window, and the named ones.
func (c *call) hasOnly(names ...string) bool {
	names = append(names, "limit", "offset", "with_count", "all_tenants")
	for key := range c.query {
		if !slices.Contains(names, key) {
			return false
		}
	}
	return true
}

// wantsNewest is hasOnly for a query that may also spell out the default order, newest first.
func (c *call) wantsNewest(names ...string) bool {
	key, down, err := (&query{c: c}).order("created_at")
	return err == nil && key == "created_at" && down && c.hasOnly(append(names, "sort_key", "sort_dir")...)
}

// read returns up to limit records from offset on, and the total number of records. With keep or less
// it has to fetch all pages.
func (l listing[T]) read(limit, offset int) (out []T, total int, err error) {
	if l.newest != nil && offset+limit <= maxPage {
		if page, all, err := l.newest(int32(offset + limit)); err == nil { // next meets an error again, or does without that order
			return page[min(offset, len(page)):], int(all), nil
		}
	}
	here := l.keep != nil || l.less != nil
	for token := ""; ; {
		size := maxPage
		if !here {
			size = min(maxPage, offset+limit-len(out))
		}
		page, following, all, err := l.next(int32(size), token)
		if code := connect.CodeOf(err); code == connect.CodeNotFound || code == connect.CodeInvalidArgument {
			return nil, 0, nil // a filter names a record that does not exist
		}
		if err != nil {
			return nil, 0, err
		}
		if total = int(all); l.keep != nil {
			page = slices.DeleteFunc(page, func(item T) bool { return !l.keep(item) })
		}
		out, token = append(out, page...), following
		if following == "" || !here && len(out) >= offset+limit {
			break
		}
	}
	if here {
		total = len(out)
	}
	if l.newest != nil { // records of one time get its order
		slices.Reverse(out)
	}
	if l.less != nil {
		slices.SortStableFunc(out, l.less)
	}
	out = out[min(offset, len(out)):]
	return out[:min(limit, len(out))], total, nil
}

// list returns the response for the requested page of l, with a link to the next page if there may be
// more.
func (v view[T]) list(c *call, key, links string, l listing[T]) (reply, error) {
	limit, offset, err := c.window()
	if err != nil {
		return reply{}, err
	}
	found, total, err := l.read(limit, offset)
	if l.complete != nil {
		l.complete(found)
	}
	out, err := replyMany(c, key, v, found, err)
	if err != nil {
		return reply{}, err
	}
	b := out.body[:len(out.body)-1]
	if counted, _ := parseBool(c.query.Get("with_count")); counted {
		b = strconv.AppendInt(append(b, `,"count":`...), int64(total), 10)
	}
	if c.query.Get("limit") != "" && len(found) == limit {
		c.query.Set("offset", strconv.Itoa(offset+limit))
		next := appendString(nil, origin(c.r)+c.r.URL.Path+"?"+c.query.Encode())
		b = append(append(append(b, `,"`+links+`":[{"rel":"next","href":`...), next...), "}]"...)
	}
	out.body = append(b, '}')
	return out, nil
}

func keysOf(fields map[string]any) []string { return slices.Sorted(maps.Keys(fields)) }
