package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"syscall"
	"time"

	"tarn/internal/dial"
)

const (
	dialTimeout      = 2 * time.Second
	handshakeTimeout = 3 * time.Second
	idleTimeout      = 90 * time.Second
	// A node that vanished without a reset is noticed when its kernel has not acknowledged a ping for ackTimeout. One that
	// is only busy gets pingTimeout: if all hosts connected anew, their handshakes would keep it busy.
	pingAfter   = 3 * time.Second
	ackTimeout  = 3 * time.Second
	pingTimeout = 12 * time.Second
	// longestRenewal is the lease.renew of a large cluster, which is also the Attempt of its agents.
	longestRenewal = 5 * time.Second
)

// newTransport returns an HTTP/2 transport over TLS that pings idle connections, so that a long poll
// does not hang on a node that lost power.
func newTransport(conf *tls.Config) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetHTTP1(true)
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialTimeout, Control: limitAckTime}).DialContext,
		TLSClientConfig:     conf.Clone(),
		TLSHandshakeTimeout: handshakeTimeout,
		Protocols:           protocols,
		ForceAttemptHTTP2:   true,
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     idleTimeout,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
	}
}

func (c Config) dialInTime(ctx context.Context, network, address string) (net.Conn, error) {
	return dial.Func(c.Dial).Within(ctx, dialTimeout, network, address)
}

// dialWithAckLimit calls DialTLS, and sets ackTimeout. A caller with longer attempts than a renewal may have a slow line, and gets none.
func (c Config) dialWithAckLimit(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := c.DialTLS(ctx, network, address)
	secure, ok := conn.(*tls.Conn)
	if err != nil || !ok || c.Attempt > longestRenewal {
		return conn, err
	}
	if socket, ok := secure.NetConn().(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = limitAckTime(network, address, raw) // pingTimeout remains
		}
	}
	return conn, nil
}

// targetKey carries the address of the attempt under way from the interceptor to
// the transport, the only two places that know of it.
type targetKey struct{}

func withTarget(ctx context.Context, address string) context.Context {
	return context.WithValue(ctx, targetKey{}, address)
}

// targeted sends each request to the address in its context.
type targeted struct {
	transport *http.Transport
	// connecting has a channel for each address, which is full while a request waits for a connection.
	connecting *sync.Map
}

// roundTrip lets one request at a time wait for a connection to its node. The transport would dial for each.
func (t targeted) roundTrip(req *http.Request) (*http.Response, error) {
	known, _ := t.connecting.LoadOrStore(req.URL.Host, make(chan struct{}, 1))
	turn := known.(chan struct{})
	select {
	case turn <- struct{}{}:
	case <-req.Context().Done():
		return t.transport.RoundTrip(req) // which fails at once, and closes the body
	}
	next := sync.OnceFunc(func() { <-turn })
	defer next()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { next() }}
	return t.transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
}

// Do implements connect.HTTPClient.
func (t targeted) Do(req *http.Request) (*http.Response, error) {
	// All attempts of a call have one map of headers, and the transport may still read it after an attempt has timed out.
	req = req.Clone(req.Context())
	if address, ok := req.Context().Value(targetKey{}).(string); ok {
		req.URL.Host, req.Host = address, address
	}
	res, err := t.roundTrip(req)
	if err != nil || res.StatusCode == http.StatusOK {
		return res, err
	}
	// Read the whole body of an error here. If a dying server sent only the HTTP status, Connect would
	// guess a wrong code ("unimplemented" for "not found"), and the call would not be retried.
	body, err := io.ReadAll(io.LimitReader(res.Body, maxRefusal))
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return nil, fmt.Errorf("answer of %s was cut off: %w", req.Host, err)
	}
	res.Body = io.NopCloser(bytes.NewReader(body))
	return res, nil
}

// maxRefusal is the size limit for the body of an error response.
const maxRefusal = 1 << 20
