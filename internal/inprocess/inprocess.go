// Package inprocess calls an HTTP handler of this process directly, without a network connection.
package inprocess

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"strconv"
)

// Transport returns an http.RoundTripper that passes requests to h as if they had arrived over the
// connection of r. The values in header replace a request's headers of the same names.
func Transport(r *http.Request, header http.Header, h http.Handler) http.RoundTripper {
	return transport(func(req *http.Request) *http.Response {
		in := req.WithContext(req.Context())
		maps.Copy(in.Header, header)
		return Do(h, r, in)
	})
}

type transport func(*http.Request) *http.Response

// RoundTrip implements http.RoundTripper.
func (t transport) RoundTrip(req *http.Request) (*http.Response, error) { return t(req), nil }

// Do serves req with h and returns the buffered response. It copies the TLS state and remote address
// of r into req, so that h sees the caller of r.
func Do(h http.Handler, r, req *http.Request) *http.Response {
	req.TLS, req.RemoteAddr, req.RequestURI = r.TLS, r.RemoteAddr, req.URL.Path
	a := &recorder{header: http.Header{}, code: http.StatusOK}
	h.ServeHTTP(a, req)
	return &http.Response{
		Status: strconv.Itoa(a.code), StatusCode: a.code, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: a.header, Body: io.NopCloser(&a.body), ContentLength: int64(a.body.Len()), Request: req,
	}
}

// recorder is an http.ResponseWriter that buffers the response.
type recorder struct {
	header http.Header
	code   int
	body   bytes.Buffer
}

// Header implements http.ResponseWriter.
func (a *recorder) Header() http.Header { return a.header }

// WriteHeader implements http.ResponseWriter.
func (a *recorder) WriteHeader(code int) { a.code = code }

// Write implements http.ResponseWriter.
func (a *recorder) Write(p []byte) (int, error) { return a.body.Write(p) }
