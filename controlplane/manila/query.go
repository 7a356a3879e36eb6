package manila

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
)

// query reads filters and the order of a list.
type query struct {
	c *call
	// none: a filter asks for what no record has.
	none bool
	err  error
}

func (q *query) text(key string) string { return q.c.query.Get(key) }

func (q *query) yes(key string) bool {
	b, _ := boolean(q.text(key))
	return b
}

// word reads a value of an enum; no record has one that does not exist.
func (q *query) word(key string, names []any) int {
	text := q.text(key)
	if text == "" {
		return 0
	}
	number := slices.Index(names, any(text))
	q.none = q.none || number < 0
	return max(number, 0)
}

// pairs reads what clients in Python write of a dictionary: {'key': 'value'}.
func (q *query) pairs(key string) map[string]string {
	text := q.text(key)
	if text == "" {
		return nil
	}
	var out map[string]string
	if json.Unmarshal([]byte(text), &out) != nil && json.Unmarshal([]byte(strings.ReplaceAll(text, "'", `"`)), &out) != nil {
		q.err = refuse(http.StatusBadRequest, "Bad value for filter %s: it has to be a dictionary.", key)
	}
	return out
}

// allTenants tells whether the client asks for all projects and may; others are not told.
func (c *call) allTenants() bool {
	all, _ := boolean(c.query.Get("all_tenants"))
	return all && c.who.AllProjects
}

// sharesLike has the filters that the service does not have. nil keeps all.
func (q *query) sharesLike() func(share) bool {
	for _, key := range []string{"share_network_id", "share_server_id", "share_group_id"} {
		q.none = q.none || q.text(key) != ""
	}
	description, id, path := q.text("description~"), q.text("export_location_id"), q.text("export_location_path")
	specs, exactly := q.pairs("extra_specs"), q.text("description")
	if description+exactly+id+path == "" && len(specs) == 0 {
		return nil
	}
	return func(s share) bool {
		exported := func(e export) bool { return (id == "" || e.GetId() == id) && (path == "" || e.GetPath() == path) }
		return strings.Contains(s.GetDescription(), description) && (exactly == "" || exactly == s.GetDescription()) &&
			contains(s.GetExtraSpecs(), specs) && (id+path == "" || slices.ContainsFunc(s.GetExportLocations(), exported))
	}
}

// shareOrder returns the order for the service, or one for what it does not sort by.
func (q *query) shareOrder() (sort string, less func(a, b share) int, err error) {
	key, down, err := q.order("created_at")
	if err != nil {
		return "", nil, err
	}
	sort = map[string]string{"created_at": "created_at", "name": "name", "display_name": "name", "size": "size_gib"}[key]
	if sort == "" {
		less, err = shareDetail.order(q.c)
	} else if down {
		sort = "-" + sort
	}
	return sort, less, err
}

// order reads sort_key and sort_dir; the default is the newest first.
func (q *query) order(standard string) (key string, down bool, err error) {
	key = cmp.Or(q.text("sort_key"), standard)
	switch dir := cmp.Or(q.text("sort_dir"), "desc"); dir {
	case "asc", "desc":
		return key, dir == "desc", nil
	default:
		return key, false, refuse(http.StatusBadRequest, "Invalid filter value: sort_dir is asc or desc.")
	}
}

func ordered[T any](by func(T) string, down bool) func(a, b T) int {
	return func(a, b T) int {
		if down {
			a, b = b, a
		}
		return cmp.Compare(by(a), by(b))
	}
}
