package controlplane

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"time"

	"tarn/controlplane/consensus"
	"tarn/controlplane/identity"
)

const (
	readHeaderTimeout = 5 * time.Second
	idleTimeout       = 2 * time.Minute
	maxHeader         = 32 << 10
	// drainTime is how long requests in progress may take once the node stops.
	drainTime = 5 * time.Second
)

// listener serves the node's TLS port. ALPN separates Raft's connections from HTTP.
type listener struct {
	server *http.Server
	net    net.Listener
	cancel context.CancelFunc
	// admission tracks the identity of each open connection, including Raft's.
	admission *identity.Admission
}

// newListener wraps an open socket. Request contexts are canceled when the node begins to stop, so
// that long polls do not delay the shutdown.
func newListener(socket net.Listener, material *identity.Material, stream *consensus.StreamLayer, handler http.Handler, errorLog *log.Logger, limits identity.Limits) *listener {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	base, cancel := context.WithCancel(context.Background())
	admission := identity.NewAdmission(limits)
	return &listener{
		net:    admission.Listener(socket),
		cancel: cancel, admission: admission,
		server: &http.Server{
			Handler: handler,
			// A client certificate is optional, since callers of Join have none yet. The API refuses
			// them for all other calls.
			TLSConfig:         admission.Config(material.JoinServerConfig(consensus.ALPN, "h2", "http/1.1")),
			ConnContext:       admission.ConnContext,
			TLSNextProto:      map[string]func(*http.Server, *tls.Conn, http.Handler){consensus.ALPN: stream.Handle},
			Protocols:         protocols,
			ReadHeaderTimeout: readHeaderTimeout,
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeader,
			BaseContext:       func(net.Listener) context.Context { return base },
			ErrorLog:          errorLog,
			// Pings close the connections of agents that have vanished.
			HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 10 * time.Second, MaxConcurrentStreams: 1000},
		},
	}
}

// serve handles connections until shutdown is called.
func (l *listener) serve() error {
	err := l.server.ServeTLS(l.net, "", "")
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve %s: %w", l.net.Addr(), err)
}

// shutdown cancels long polls, gives other requests drainTime to finish, and closes the server. Raft
// must have stopped first, because its connections count as requests in progress.
func (l *listener) shutdown() {
	l.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	if l.server.Shutdown(ctx) != nil {
		// Close the connections that are still active after drainTime.
		_ = l.server.Close()
	}
}
