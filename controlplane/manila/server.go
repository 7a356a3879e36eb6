package manila

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// maxBody is the maximum size of a request body in bytes, the same as Manila's.
	maxBody  = 114_688
	bodyTime = 30 * time.Second
)

// Caller is the authenticated sender of a request.
type Caller struct {
	// User and Project are ids.
	User, Project string
	// KeystoneID is User as Keystone spells it, if the caller has a token of Keystone.
	KeystoneID string
	// Operator is set for operators, who also see the fields that name hosts.
	Operator bool
	// AllProjects is set if the caller may list the records of all projects.
	AllProjects bool
}

// Config holds the dependencies of a Server. All fields are required.
type Config struct {
	// API serves tarn.v1.
	API http.Handler
	// Caller authenticates a request by the same headers and TLS state that API uses. If it returns an
	// error, the request is refused with it.
	Caller func(*http.Request) (Caller, error)
}

// Server is the http.Handler of the REST API.
type Server struct {
	Config
	services *services
	routes   table
}

// New returns a server. It starts nothing.
func New(cfg Config) *Server {
	return &Server{Config: cfg, services: newServices(cfg.API), routes: newTable(
		replicaRoutes(), shareRoutes(), instanceRoutes(), exportRoutes(), typeRoutes(),
		snapshotRoutes(), snapshotInstanceRoutes(), accessRoutes(), lockRoutes(),
		zoneRoutes(), serviceRoutes(), poolRoutes(), quotaRoutes(), limitRoutes(), messageRoutes(), networkRoutes(),
	)}
}

// Handles reports whether path belongs to this API.
func Handles(path string) bool {
	return path == "/" || path == "/v2" || strings.HasPrefix(path, "/v2/")
}

// call is one request of a client.
type call struct {
	w   http.ResponseWriter
	r   *http.Request
	api *services
	who Caller
	// identity holds the headers that authenticate the caller to tarn.v1.
	identity http.Header
	// version is the N of microversion 2.N.
	version int
	id      string // the request id
	// project is the project in the URL, if it has one.
	project string
	// vars holds the path segments that matched the route's wildcards.
	vars  []string
	query url.Values
	// refused is the HTTP status for a FailedPrecondition error. It is 400 unless a handler sets
	// another.
	refused int
}

type callKey struct{}

// reply is an HTTP status and a JSON body. The body is nil for an empty response.
type reply struct {
	code int
	body []byte
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/":
		serveDiscovery(w, r, http.StatusMultipleChoices)
		return
	case "/v2", "/v2/":
		version, _ := versionOf(r.Header) // an unsupported version is no error here: the response lists the supported ones
		setVersionHeaders(w.Header(), fmt.Sprintf("2.%d", version))
		serveDiscovery(w, r, http.StatusOK)
		return
	}
	c := &call{w: w, r: r, api: s.services, id: newRequestID(), refused: http.StatusBadRequest}
	w.Header().Set("X-Compute-Request-Id", "req-"+c.id)
	out, err := s.serve(c)
	if err != nil {
		faultOf(err, c.refused).write(w)
		return
	}
	if out.body != nil {
		w.Header().Set("Content-Type", "application/json")
	}
	w.WriteHeader(out.code)
	_, _ = w.Write(out.body)
}

func (s *Server) serve(c *call) (reply, error) {
	var err error
	growStack()
	c.identity = identityOf(c.r)
	asking := c.r.WithContext(c.r.Context())
	asking.Header = c.identity
	if c.who, err = s.Caller(asking); err != nil {
		return reply{}, err
	}
	h := c.w.Header()
	setVersionHeaders(h, cmp.Or(c.r.Header.Get(versionHeader), "2.0"))
	if c.version, err = versionOf(c.r.Header); err != nil {
		return reply{}, err
	}
	experimental := strings.EqualFold(c.r.Header.Get(experimentalHeader), "true")
	if experimental {
		h.Set(experimentalHeader, "True")
	}
	found, err := s.routes.find(c)
	if err != nil {
		return reply{}, err
	}
	if !found.has(c.version) || found.needsHeader(c.version) && !experimental {
		return reply{}, notFound()
	}
	c.query = queryOf(c.r)
	ctx := context.WithValue(c.r.Context(), callKey{}, c)
	out, err := found.run(ctx, c)
	if c.r.Method != http.MethodGet && found.parts[0] == "shares" && len(c.vars) > 0 {
		err = forbidIfForeign(ctx, c, err)
	}
	return out, err
}

// body reads the request's body, within the limits of size and time, and checks its Content-Type.
func (c *call) body() ([]byte, error) {
	// The error is ignored: only a ResponseWriter without a connection lacks deadlines.
	_ = http.NewResponseController(c.w).SetReadDeadline(time.Now().Add(bodyTime))
	data, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, maxBody))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, &fault{code: http.StatusRequestEntityTooLarge, message: "Request is too large.", retry: "0"}
	}
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "The request's body did not arrive.")
	}
	if kind, _, _ := strings.Cut(c.r.Header.Get("Content-Type"), ";"); kind != "" && kind != "application/json" {
		return nil, refuse(http.StatusUnsupportedMediaType, "Unsupported Content-Type: send application/json.")
	}
	return data, nil
}

func newRequestID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// growStack grows the goroutine's stack to the size that a request needs in one step, while there is
// little to copy. Without it a quarter of the time goes into growing the stack repeatedly.
//
//go:noinline
func growStack() {
	var room [16 << 10]byte
	use(&room)
}

//go:noinline
func use(*[16 << 10]byte) {}
