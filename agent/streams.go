package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"tarn/agent/mirror"
	"tarn/agent/stream"
	"tarn/agent/verify"
	"tarn/internal/loop"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// streams serves replication streams to other agents.
type streams struct {
	streamsConfig
	server *stream.Server
	door   *stream.Door // listener for streams without TLS; nil if not configured
}

// streamsConfig connects the streams to the rest of the agent.
type streamsConfig struct {
	cfg       Config
	peers     *peers
	client    *stream.Client
	relay     http.Handler
	storage   *hostStorage
	board     *stream.Board
	tickets   *stream.Tickets
	traffic   *verify.Traffic
	authorize func(peerHostID, shareID, replicaID string) (stream.Grant, error)
	callers   func() []*tarnv1.Peer
	live      *liveness
	counters  *metrics.Agent
}

func newStreams(c streamsConfig) (s *streams, err error) {
	cfg := c.cfg
	s = &streams{streamsConfig: c}
	if plain := cfg.Stream; plain.PlainListen != "" {
		cfg.Logger.Warn("streams to trusted networks leave without TLS", "networks", plain.Networks())
		s.door, err = stream.NewDoor(stream.PlainConfig{
			Listen: plain.PlainListen, Advertise: plain.PlainAdvertise, Networks: plain.Networks(), Smallest: 1 << 20, Logger: cfg.Logger,
		})
		if err != nil {
			return nil, err
		}
	}
	s.server, err = stream.NewServer(stream.Config{
		Engine: c.storage, Board: c.board, PeerID: c.peers.hostID, Logger: cfg.Logger, Door: s.door, Tickets: c.tickets,
		Authorize: c.authorize, Can: c.storage.streamFlags,
		StallTimeout: cfg.Stream.StallTimeout, MaxStreams: cfg.Stream.MaxStreams,
		Sent: func(share, replica string, n int64) {
			c.traffic.Moved()
			c.counters.TransferBytes.WithLabelValues(share, replica, "send").Add(float64(n))
		},
	})
	return s, err
}

// Run serves other agents until ctx ends.
func (s *streams) Run(ctx context.Context) error {
	if s.door == nil {
		return s.serve(ctx)
	}
	return loop.RunAll(ctx, s.serve, s.door.Run)
}

// listens reports whether a host is asking for this one's new snapshots.
func (s *streams) listens(hostID string) bool { return s.server.Listens(hostID) }

// serve runs the HTTPS server for streams until ctx ends. Streams in progress are then aborted, and
// their receivers resume later.
func (s *streams) serve(ctx context.Context) error {
	listener := s.cfg.Socket
	if s.cfg.Offsite.Enabled {
		listener = s.client.Callbacks(s.callers, s.cfg.Logger)
	} else if listener == nil {
		var err error
		if listener, err = new(net.ListenConfig).Listen(ctx, "tcp", s.cfg.Listen); err != nil {
			return fmt.Errorf("open stream listener: %w", err)
		}
	}
	routes := http.NewServeMux()
	routes.Handle("/", untilExpiry(s.server))
	routes.Handle("GET "+mirror.Path, s.relay)
	routes.HandleFunc("POST "+stream.PathOffer, s.takeOffer)
	server := &http.Server{
		Handler:           routes,
		TLSConfig:         s.peers.serverTLS(),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       11 * time.Minute, // longer than receivers keep idle connections
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		Protocols:         new(http.Protocols),
	}
	server.Protocols.SetHTTP1(true)
	s.live.beat(loopStreams)
	s.cfg.Logger.Info("serving streams", "addr", listener.Addr().String())
	done := make(chan error, 1)
	go func() { done <- s.peers.serve(server, listener) }()
	select {
	case err := <-done:
		return fmt.Errorf("serve streams: %w", err)
	case <-ctx.Done():
	}
	if err := server.Close(); err != nil {
		s.cfg.Logger.Debug("close stream listener", "err", err)
	}
	<-done
	s.client.Close()
	return nil
}

func (s *streams) takeOffer(w http.ResponseWriter, r *http.Request) {
	id, err := s.peers.hostID(r)
	if err != nil {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	s.client.TakeOffer(w, id)
}
