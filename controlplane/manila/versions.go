package manila

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// Microversions are 2.N; only N is kept.
const (
	newest = 95

	versionHeader      = "X-Openstack-Manila-Api-Version"
	experimentalHeader = "X-Openstack-Manila-Api-Experimental"
)

// span says in which microversions something exists. Zero values are the first and the newest.
type span struct {
	since, until int
	// stable is the first version that has it without the experimental header; 0: all have.
	stable int
}

func (s span) has(version int) bool {
	return version >= s.since && (s.until == 0 || version <= s.until)
}

func (s span) needsHeader(version int) bool { return version < s.stable }

func since(version int) span { return span{since: version} }

// versionOf reads the version that a request asks for.
func versionOf(h http.Header) (int, error) {
	text := strings.TrimSpace(h.Get(versionHeader))
	if text == "" {
		return 0, nil
	}
	major, minor, found := strings.Cut(text, ".")
	m, err := strconv.Atoi(major)
	n, err2 := strconv.Atoi(minor)
	if !found || err != nil || err2 != nil || m < 1 || n < 0 {
		return 0, refuse(http.StatusBadRequest, "API Version String %q is of invalid format. It must be of format 'major.minor'.", text)
	}
	if m != 2 || n > newest {
		return 0, refuse(http.StatusNotAcceptable, "Version %d.%d is not supported by the API. Minimum is 2.0 and maximum is 2.%d.", m, n, newest)
	}
	return n, nil
}

// tellVersion puts the microversion into an answer. Some clients compare Vary with Manila's spelling.
func tellVersion(h http.Header, version string) {
	h.Set("Vary", "X-OpenStack-Manila-API-Version")
	h.Set(versionHeader, version)
}

// discovery answers GET / and GET /v2/.
func discovery(w http.ResponseWriter, r *http.Request, code int) {
	const page = `{"versions":[{"id":"v2.0","status":"CURRENT","version":"2.%d","min_version":"2.0","updated":"2015-08-27T11:33:21Z",` +
		`"links":[{"rel":"describedby","type":"text/html","href":"http://docs.openstack.org/"},{"rel":"self","href":%s}],` +
		`"media-types":[{"base":"application/json","type":"application/vnd.openstack.share+json;version=1"}]}]}`
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	// Nobody listens any more if this fails.
	_, _ = fmt.Fprintf(w, page, newest, appendString(nil, origin(r)+"/v2/"))
}

// origin is the address under which the caller has found this node.
func origin(r *http.Request) string {
	if r.TLS == nil {
		return "http://" + r.Host
	}
	return "https://" + r.Host
}
