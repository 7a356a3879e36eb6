package client

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/url"

	"tarn/internal/loop"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// KeepConnected holds a connection to every known node until ctx ends. Otherwise a new leader would have
// to shake hands with all hosts at once, while their leases run out.
func (c *Client) KeepConnected(ctx context.Context) {
	for {
		for _, address := range c.Nodes() {
			c.touch(ctx, address)
		}
		if loop.Sleep(ctx, idleTimeout/3+rand.N(idleTimeout/3)) != nil {
			return
		}
	}
}

// standbyPath names no method. Nodes refuse it without logging it, and close a connection whose
// certificate is about to expire, as they do for a call.
const standbyPath = "/" + tarnv1connect.AgentServiceName + "/Standby"

// touch opens the connection to a node, or keeps it from counting as idle. A node that is down is tried
// again in the next round.
func (c *Client) touch(ctx context.Context, address string) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout+handshakeTimeout)
	defer cancel()
	req := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: address, Path: standbyPath}, Header: http.Header{}}
	if res, err := c.transport.RoundTrip(req.WithContext(ctx)); err == nil {
		_ = res.Body.Close() // the answer does not matter
	}
}
