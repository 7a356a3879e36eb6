package client_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"

	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestNewLeaderIsCalledOverAStandbyConnection(t *testing.T) {
	c := newCluster(t)
	next := c.node(ok)
	former := c.node(func(int) error { return notLeader(next.addr) })
	const last = "127.0.0.1:1"
	var dials atomic.Int32
	ctx, cancel := context.WithCancel(t.Context())
	dialer := &tls.Dialer{Config: c.material(identity.RoleAgent).ClientConfig(identity.RoleControl)}
	dialer.Config.NextProtos = []string{"h2"}
	cl := c.client(client.Config{Addresses: []string{former.addr, next.addr, last}, DialTLS: func(dialing context.Context, network, address string) (net.Conn, error) {
		if address == last {
			cancel()
			return nil, net.ErrClosed
		}
		dials.Add(1)
		return dialer.DialContext(dialing, network, address)
	}})
	cl.KeepConnected(ctx)
	before := dials.Load()
	if _, err := cl.Shares.CreateShare(t.Context(), &tarnv1.CreateShareRequest{}); err != nil || before != 2 || dials.Load() != 2 {
		t.Errorf("%d connections before the call, and %d after it: %v", before, dials.Load(), err)
	}
}
