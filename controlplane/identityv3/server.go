package identityv3

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// Config holds the dependencies of a Server. All fields are required.
type Config struct {
	// API serves tarn.v1.
	API http.Handler
	// Guess counts a login attempt from the address remote; calling right cancels the count. Above the
	// limit it returns an error and the number of seconds to wait.
	Guess func(remote string) (right func(), wait int, err error)
}

// Server is the http.Handler of the Identity API.
type Server struct {
	Config
	mux *http.ServeMux
}

// Handles reports whether path belongs to this API.
func Handles(path string) bool { return path == "/v3" || strings.HasPrefix(path, "/v3/") }

// New returns a server. It starts nothing.
func New(cfg Config) *Server {
	s := &Server{Config: cfg, mux: http.NewServeMux()}
	for pattern, answer := range map[string]func(http.ResponseWriter, *http.Request) error{
		"GET /v3": version, "GET /v3/{$}": version,
		"POST /v3/auth/tokens":   s.login,
		"GET /v3/auth/tokens":    s.show,
		"DELETE /v3/auth/tokens": s.logout,
		"GET /v3/auth/catalog":   s.forCaller(catalogOf),
		"GET /v3/auth/projects":  s.forCaller(projectsOf),
		"GET /v3/projects":       s.forCaller(projectsOf),
		"GET /v3/projects/{id}":  s.forCaller(projectOf),
		"GET /v3/users":          s.users,
		"GET /v3/users/{id}":     s.user,
		"/v3/":                   func(http.ResponseWriter, *http.Request) error { return missing("this part of the Identity API") },
	} {
		s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := answer(w, r); err != nil {
				refuse(w, r, err)
			}
		})
	}
	return s
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", authHeader)
	s.mux.ServeHTTP(w, r)
}

// version serves the discovery document, from which clients take the API's URL.
func version(w http.ResponseWriter, r *http.Request) error {
	return write(w, http.StatusOK, object{"version": object{
		"id": "v3.14", "status": "stable", "updated": "2020-04-07T00:00:00Z",
		"links":       []object{{"rel": "self", "href": origin(r) + "/v3/"}},
		"media-types": []object{{"base": "application/json", "type": "application/vnd.openstack.identity-v3+json"}},
	}})
}

// forCaller returns a handler that authenticates the request's token, calls answer with its user, and
// writes the result as JSON.
func (s *Server) forCaller(answer func(*http.Request, *tarnv1.User) (object, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		u, err := s.tokenOwner(r, r.Header.Get(authHeader))
		if err != nil {
			return err
		}
		out, err := answer(r, u)
		if err != nil {
			return err
		}
		return write(w, http.StatusOK, out)
	}
}

// object is a JSON object.
type object = map[string]any

func write(w http.ResponseWriter, code int, body object) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	// Write fails only if the client has gone.
	_, _ = w.Write(data)
	return nil
}

// fault is an error with the HTTP status that Keystone would use.
type fault struct {
	code    int
	message string
	retry   string // value of the header Retry-After
}

// Error implements error.
func (f *fault) Error() string { return f.message }

func missing(what string) error {
	return &fault{code: http.StatusNotFound, message: "Could not find " + what + "."}
}

func unauthorized(message string) error {
	return &fault{code: http.StatusUnauthorized, message: message}
}

func refuse(w http.ResponseWriter, r *http.Request, err error) {
	f, ok := errors.AsType[*fault](err)
	if !ok {
		f = &fault{code: http.StatusInternalServerError, message: "An unexpected error prevented the server from fulfilling your request."}
	}
	if f.retry != "" {
		w.Header().Set("Retry-After", f.retry)
	}
	if f.code == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Keystone uri="`+origin(r)+`/v3"`)
	}
	// Text and numbers can always be encoded.
	_ = write(w, f.code, object{"error": object{"code": f.code, "title": http.StatusText(f.code), "message": f.message}})
}

// origin returns the base URL under which the client reached this node.
func origin(r *http.Request) string { return "https://" + r.Host }
