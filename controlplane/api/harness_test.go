package api_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// server adds the parts that only this package's tests need.
type server struct {
	*apitest.Server
	// afterwards, if set, is called after a request has been handled and before its response is
	// sent. If it returns false, the response is lost.
	afterwards atomic.Pointer[func(procedure string) bool]
}

// loseResponses runs each request to its end, and drops the response if afterwards says so.
func (s *server) loseResponses(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f := s.afterwards.Load()
		if f == nil {
			next.ServeHTTP(w, r)
			return
		}
		kept := httptest.NewRecorder()
		next.ServeHTTP(kept, r)
		if !(*f)(r.URL.Path) {
			panic(http.ErrAbortHandler)
		}
		maps.Copy(w.Header(), kept.Header())
		w.WriteHeader(kept.Code)
		if _, err := w.Write(kept.Body.Bytes()); err != nil {
			s.T.Logf("answer of %s: %v", r.URL.Path, err)
		}
	})
}

func newServer(t testing.TB) *server {
	t.Helper()
	return newServerAt(t, raftfsm.CommandVersion)
}

// newServerAt serves a cluster of a command version.
func newServerAt(t testing.TB, version uint32) *server {
	t.Helper()
	s := &server{}
	s.Server = apitest.NewAt(t, version, s.loseResponses)
	return s
}

// raw posts bytes to a procedure and returns the code and the violated fields.
type raw struct {
	code       string
	message    string
	violations []*tarnv1.FieldViolation
	header     http.Header
}

func (r raw) violates(field string) bool {
	return slices.ContainsFunc(r.violations, func(v *tarnv1.FieldViolation) bool {
		f := v.GetField()
		return v.GetRule() != "" && (f == field || strings.HasPrefix(f, field+".") || strings.HasPrefix(f, field+"["))
	})
}

func post(t testing.TB, c *http.Client, addr, procedure string, msg proto.Message) raw {
	t.Helper()
	return postKeyed(t, c, addr, procedure, "", msg)
}

// postKeyed posts under an idempotency key.
func postKeyed(t testing.TB, c *http.Client, addr, procedure, key string, msg proto.Message) raw {
	t.Helper()
	body, err := proto.Marshal(msg)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+addr+procedure, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/proto")
	if key != "" {
		req.Header.Set(client.KeyHeader, key)
	}
	res, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	out := raw{code: "ok", header: res.Header}
	if res.StatusCode == http.StatusOK {
		return out
	}
	var failure struct {
		Code    string `json:"code"`
		Message string `json:"message"`
		Details []struct {
			Type  string `json:"type"`
			Value string `json:"value"`
		} `json:"details"`
	}
	if err := json.Unmarshal(text, &failure); err != nil {
		t.Fatalf("%s: %s: %v", procedure, text, err)
	}
	out.code, out.message = failure.Code, failure.Message
	for _, d := range failure.Details {
		if d.Type != "tarn.v1.FieldViolation" {
			continue
		}
		data, err := base64.RawStdEncoding.DecodeString(d.Value)
		v := &tarnv1.FieldViolation{}
		if err != nil || proto.Unmarshal(data, v) != nil {
			t.Fatalf("%s: detail cannot be read", procedure)
		}
		out.violations = append(out.violations, v)
	}
	return out
}

func wantCode(t testing.TB, err error, want connect.Code) {
	t.Helper()
	if err == nil || connect.CodeOf(err) != want {
		t.Errorf("got %v, want %v", err, want)
	}
}
