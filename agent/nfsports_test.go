package agent

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// localConn is a connection from 192.0.2.1.
type localConn struct{ net.Conn }

func (localConn) LocalAddr() net.Addr { return &net.UDPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }
func (localConn) Close() error        { return nil }

func TestClosedNFSPortsOfCopies(t *testing.T) {
	share := func(clients, address string) *tarnv1.Assignment {
		return &tarnv1.Assignment{
			Exports: &tarnv1.Exports{Rules: []*tarnv1.ExportRule{{AccessTo: clients}}},
			Peers:   []*tarnv1.Peer{{NfsAddress: address}, {}},
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Bool
		ports := &nfsPorts{
			assignments: func() []*tarnv1.Assignment {
				return []*tarnv1.Assignment{share("192.0.2.0/24", "192.0.2.2:2049"), share("10.0.0.0/8", "192.0.2.3:2049")}
			},
			dial: func(_ context.Context, network, _ string) (net.Conn, error) {
				if network == "tcp" && !open.Load() {
					return nil, syscall.ECONNREFUSED
				}
				return localConn{}, nil
			},
		}
		after := func(pause time.Duration, want ...string) {
			t.Helper()
			time.Sleep(pause)
			synctest.Wait()
			if got := ports.closed(); !slices.Equal(got, want) {
				t.Errorf("closed are %v, want %v", got, want)
			}
		}
		go func() { _ = ports.run(t.Context()) }()
		after(portEvery)
		after(portTries*portEvery, "192.0.2.2:2049") // this host is no client of the other share
		open.Store(true)
		after(portEvery)
	})
}
