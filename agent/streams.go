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
	"tarn/metrics"
)

// streams serves replication streams to other agents, and runs the feed through which they announce
// new snapshots.
type streams struct {
	cfg     Config
	peers   *peers
	server  *stream.Server
	door    *stream.Door // listener for streams without TLS; nil if not configured
	feed    *stream.Feed
	live    *liveness
	workers *workers
}

func newStreams(cfg Config, peers *peers, storage *hostStorage, pools *hostPools, lease *hostLease, live *liveness, counters *metrics.Agent) (s *streams, err error) {
	workers := lease.workers
	s = &streams{cfg: cfg, peers: peers, live: live, workers: workers}
	if plain := cfg.Stream; plain.PlainListen != "" {
		cfg.Logger.Warn("streams to trusted networks leave without TLS", "networks", plain.Networks())
		s.door, err = stream.NewDoor(stream.PlainConfig{
			Listen: plain.PlainListen, Advertise: plain.PlainAdvertise, Networks: plain.Networks(), Smallest: 1 << 20, Logger: cfg.Logger,
		})
		if err != nil {
			return nil, err
		}
	}
	if s.feed, err = stream.NewFeed(stream.FeedConfig{Client: peers.client, Pledge: lease.pledger.pledge, Logger: cfg.Logger}); err != nil {
		return nil, err
	}
	s.server, err = stream.NewServer(stream.Config{
		Engine: storage, Board: pools.board, PeerID: peers.hostID, Logger: cfg.Logger, Door: s.door, Tickets: &lease.tickets,
		Authorize: lease.authorize, Listed: unlessMarked(cfg, pools.listed), Can: storage.streamFlags,
		StallTimeout: cfg.Stream.StallTimeout, MaxStreams: cfg.Stream.MaxStreams,
		Sent: func(share, replica string, n int64) {
			counters.TransferBytes.WithLabelValues(share, replica, "send").Add(float64(n))
		},
	})
	return s, err
}

// Run serves other agents until ctx ends.
func (s *streams) Run(ctx context.Context) error {
	if s.door == nil {
		return s.serve(ctx)
	}
	return runAll(ctx, s.serve, s.door.Run)
}

// serve runs the HTTPS server for streams until ctx ends. Streams in progress are then aborted, and
// their receivers resume later.
func (s *streams) serve(ctx context.Context) error {
	listener := s.cfg.Socket
	if s.cfg.Offsite.Enabled {
		listener = s.peers.client.Callbacks(s.workers.callers, s.cfg.Logger)
	} else if listener == nil {
		var err error
		if listener, err = new(net.ListenConfig).Listen(ctx, "tcp", s.cfg.Listen); err != nil {
			return fmt.Errorf("open stream listener: %w", err)
		}
	}
	routes := http.NewServeMux()
	routes.Handle("/", untilExpiry(s.server))
	routes.Handle("GET "+mirror.Path, s.peers.relay)
	routes.HandleFunc("POST "+stream.PathOffer, s.takeOffer)
	server := &http.Server{
		Handler:           routes,
		TLSConfig:         s.peers.callers.Config(s.peers.material.ServerConfig("http/1.1")),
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
	go func() { done <- server.ServeTLS(s.peers.callers.Listener(listener), "", "") }()
	select {
	case err := <-done:
		return fmt.Errorf("serve streams: %w", err)
	case <-ctx.Done():
	}
	if err := server.Close(); err != nil {
		s.cfg.Logger.Debug("close stream listener", "err", err)
	}
	<-done
	s.peers.client.Close()
	return nil
}

func (s *streams) takeOffer(w http.ResponseWriter, r *http.Request) {
	id, err := s.peers.hostID(r)
	if err != nil {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	s.peers.client.TakeOffer(w, id)
}
