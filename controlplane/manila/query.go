package manila

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"tarn/internal/keystoneid"
)

// query reads the filters and the sort order of a list request.
type query struct {
	c *call
	// none is set if a filter has a value that no record can match.
	none bool
	err  error
}

func (q *query) text(key string) string { return q.c.query.Get(key) }

func (q *query) flag(key string) bool {
	b, _ := parseBool(q.text(key))
	return b
}

// enum returns the number of the enum value that the parameter key names, 0 if it is absent. An
// unknown name sets q.none.
func (q *query) enum(key string, names []any) int {
	text := q.text(key)
	if text == "" {
		return 0
	}
	number := slices.Index(names, any(text))
	q.none = q.none || number < 0
	return max(number, 0)
}

// pairs parses a parameter that holds a dictionary, as JSON or in Python's notation: {'key': 'value'}.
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

// allTenants reports whether the client asks for all projects and is allowed to. Without the
// permission the parameter is silently ignored.
func (c *call) allTenants() bool {
	all, _ := parseBool(c.query.Get("all_tenants"))
	return all && c.who.AllProjects
}

// shareFilter returns a predicate for the share filters that the service does not support, or nil if
// the query has none.
func (q *query) shareFilter() func(share) bool {
	q.none = q.none || q.text("share_group_id") != ""
	if !slices.ContainsFunc([]string{"description", "description~", "export_location_id", "export_location_path", "extra_specs", "project_id", "user_id", "share_network_id", "share_server_id"}, q.c.query.Has) {
		return nil
	}
	specs, excluded := q.pairs("extra_specs"), shareDetail.excludes(q.c, "description")
	return func(s share) bool {
		return q.ownedBy(s.GetProjectId(), s.GetUserId()) && !excluded(s) && strings.Contains(s.GetDescription(), q.text("description~")) &&
			contains(s.GetExtraSpecs(), specs) && q.exportedAt(s.GetExportLocations()) &&
			q.is("share_network_id", s.GetShareNetworkId()) && q.is("share_server_id", s.GetShareServerId())
	}
}

// is reports whether the filter key is absent or equals value.
func (q *query) is(key, value string) bool { return q.text(key) == "" || q.text(key) == value }

func (q *query) ownedBy(project, user string) bool {
	return q.is("project_id", project) && q.isUser(user)
}

// isUser is like is for the filter user_id, in Keystone's spelling or the stored one.
func (q *query) isUser(stored string) bool {
	return q.is("user_id", stored) || keystoneid.Stored(q.text("user_id")) == stored
}

// userID returns a stored user id in the spelling of the service that the caller has logged in at.
func (c *call) userID(stored string) string {
	if c.who.KeystoneID == "" {
		return stored
	}
	return keystoneid.Spelled(stored, c.who.KeystoneID, c.query.Get("user_id"))
}

func (q *query) exportedAt(all []export) bool {
	return q.text("export_location_id")+q.text("export_location_path") == "" || slices.ContainsFunc(all, func(e export) bool {
		return q.is("export_location_id", e.GetId()) && q.is("export_location_path", e.GetPath())
	})
}

// fieldNames maps Manila's database column names, which clients use in filters and sort keys, to the
// names of the API's fields.
var fieldNames = map[string]string{
	"display_name": "name", "display_name~": "name~", "display_description": "description", "display_description~": "description~",
	"share_type_id": "share_type", "availability_zone_id": "availability_zone",
}

// queryOf returns a request's query. A parameter with a column name from fieldNames is also set under
// the field's name.
func queryOf(r *http.Request) url.Values {
	values := r.URL.Query()
	for other, name := range fieldNames {
		if values.Has(other) && !values.Has(name) {
			values[name] = values[other]
		}
	}
	return values
}

// shareOrder returns the sort key to pass to the service or, if the service cannot sort by the
// requested key, a comparison function.
func (q *query) shareOrder() (sort string, less func(a, b share) int, err error) {
	key, down, err := q.order("created_at")
	if err != nil {
		return "", nil, err
	}
	sort = map[string]string{"created_at": "created_at", "name": "name", "size": "size_gib"}[key]
	if sort == "" {
		less, err = shareDetail.with(field[share]{name: "updated_at", of: func(_ *call, s share) any { return s.GetUpdatedAt() }}).order(q.c)
	} else if down {
		sort = "-" + sort
	}
	return sort, less, err
}

// order parses sort_key and sort_dir. The defaults are the key standard and descending order.
func (q *query) order(standard string) (key string, down bool, err error) {
	key = cmp.Or(fieldNames[q.text("sort_key")], q.text("sort_key"), standard)
	switch dir := cmp.Or(q.text("sort_dir"), "desc"); dir {
	case "asc", "desc":
		return key, dir == "desc", nil
	default:
		return key, false, refuse(http.StatusBadRequest, "Invalid filter value: sort_dir is asc or desc.")
	}
}

func compareBy[T any](by func(T) string, down bool) func(a, b T) int {
	return func(a, b T) int {
		if down {
			a, b = b, a
		}
		return cmp.Compare(by(a), by(b))
	}
}
