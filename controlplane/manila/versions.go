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

// span is the range of microversions in which a route or field exists. A zero since means the first,
// and a zero until the newest.
type span struct {
	since, until int
	// stable is the first microversion that does not need the experimental header; 0 if none needs it.
	stable int
}

func (s span) has(version int) bool {
	return version >= s.since && (s.until == 0 || version <= s.until)
}

func (s span) needsHeader(version int) bool { return version < s.stable }

func since(version int) span { return span{since: version} }

// versionOf returns the N of the microversion 2.N that a request asks for; 0 without the header.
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

// setVersionHeaders sets the microversion of a response. Vary has Manila's spelling, because some
// clients compare it.
func setVersionHeaders(h http.Header, version string) {
	h.Set("Vary", "X-OpenStack-Manila-API-Version")
	h.Set(versionHeader, version)
}

// serveDiscovery writes the list of versions for GET / and GET /v2/.
func serveDiscovery(w http.ResponseWriter, r *http.Request, code int) {
	const page = `{"versions":[{"id":"v2.0","status":"CURRENT","version":"2.%d","min_version":"2.0","updated":"2015-08-27T11:33:21Z",` +
		`"links":[{"rel":"describedby","type":"text/html","href":"http://docs.openstack.org/"},{"rel":"self","href":%s}],` +
		`"media-types":[{"base":"application/json","type":"application/vnd.openstack.share+json;version=1"}]}]}`
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	// The write fails only if the client has gone.
	_, _ = fmt.Fprintf(w, page, newest, appendString(nil, origin(r)+"/v2/"))
}

// origin returns the base URL under which the client reached this node.
func origin(r *http.Request) string {
	if r.TLS == nil {
		return "http://" + r.Host
	}
	return "https://" + r.Host
}
