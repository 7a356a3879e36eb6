package identityv3

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"tarn/internal/inprocess"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

const (
	authHeader    = "X-Auth-Token"
	subjectHeader = "X-Subject-Token"
)

// errBadLogin deliberately does not distinguish a wrong name from a wrong secret.
var errBadLogin = unauthorized("The request you have made requires authentication: the user or the secret is wrong, expired or revoked.")

// tokenOwner returns the user to whom token belongs, or errBadLogin.
func (s *Server) tokenOwner(r *http.Request, token string) (*tarnv1.User, error) {
	// Tokens consist of visible ASCII characters; others must not get into a header.
	if token == "" || strings.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return nil, errBadLogin
	}
	u := &tarnv1.User{}
	err := s.call(r, token, tarnv1connect.OperatorServiceGetCurrentUserProcedure, &tarnv1.GetCurrentUserRequest{}, u)
	if f, ok := errors.AsType[*fault](err); ok && f.code == http.StatusUnauthorized {
		return nil, errBadLogin
	}
	return u, err
}

// call invokes a procedure of tarn.v1 in this process with the bearer token, as if it came over the
// connection of r. A refusal becomes a fault with the same HTTP status, which matches Keystone's.
func (s *Server) call(r *http.Request, token, procedure string, in, out proto.Message) error {
	body, err := protojson.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(r.Context(), http.MethodPost, procedure, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Host = r.Host
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+token)
	res := inprocess.Do(s.API, r, req)
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return err
	}
	if res.StatusCode == http.StatusOK {
		return protojson.Unmarshal(text, out)
	}
	var refusal struct {
		Message string `json:"message"`
	}
	if err := json.Unmarshal(text, &refusal); err != nil {
		return err
	}
	return &fault{code: res.StatusCode, message: refusal.Message, retry: res.Header.Get("Retry-After")}
}
