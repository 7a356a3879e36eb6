package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
)

// nfsServer knows whether the server answers that clients of this host's shares ask. It is
// asked as they do, over the network: the process of one that hangs is there all the same.
type nfsServer struct {
	ask     func(context.Context) error // why it does not answer; nil: there is none
	workers *workers
	news    signal // for the next report
	log     *slog.Logger
	clients connections

	mu    sync.Mutex
	err   error
	since time.Time
}

// serverEvery is how often the server is asked, serverTries how often it has to fail in a row.
const (
	serverEvery = 5 * time.Second
	serverTries = 2
)

// nfsPort is where clients look for a server whose address the agent does not choose.
const nfsPort = "2049"

func newNFSServer(cfg Config, workers *workers, news signal) *nfsServer {
	return &nfsServer{ask: asking(cfg), workers: workers, news: news, log: cfg.Logger}
}

// asking is how the server that cfg names is asked; nil where there is none.
func asking(cfg Config) func(context.Context) error {
	e, version := cfg.Export, uint32(4)
	if e.Server == exportNone {
		return nil
	}
	if e.Server == exportEmbedded {
		version = 3
	}
	return func(ctx context.Context) error {
		err := export.Ask(ctx, cmp.Or(e.Listen, net.JoinHostPort("127.0.0.1", nfsPort)), version)
		if err != nil && e.Listen == "" { // it may serve the address alone that clients are told
			err = export.Ask(ctx, net.JoinHostPort(cfg.ExportHost, nfsPort), version)
		}
		if e.Server == exportGanesha && e.Listen == "" && errors.Is(err, syscall.ECONNREFUSED) {
			return nil // somebody else's may listen at another port, which nobody tells the agent
		}
		return err
	}
}

// run asks until ctx ends.
func (s *nfsServer) run(ctx context.Context) error {
	if s.ask == nil {
		return nil
	}
	ticker := time.NewTicker(serverEvery)
	defer ticker.Stop()
	for failed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		var err error
		if s.workers.exporting() {
			err = s.ask(ctx)
		}
		if failed++; err == nil {
			failed = 0
		}
		if ctx.Err() == nil && (err == nil || failed >= serverTries) {
			s.note(err)
		}
	}
}

func (s *nfsServer) note(err error) {
	s.mu.Lock()
	was := s.err
	s.err = err
	if was == nil {
		s.since = time.Now()
	}
	s.mu.Unlock()
	switch {
	case was == nil && err != nil:
		s.log.Error("clients are not served: the NFS server does not answer", "err", err)
	case was != nil && err == nil:
		s.log.Info("the NFS server answers again")
	default:
		return
	}
	s.news.send()
}

// trouble is why clients are not served; nil while they are.
func (s *nfsServer) trouble() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		return nil
	}
	return fmt.Errorf("clients are not served: %w; an NFS server that the agent runs is started again by it, another one you have to (systemctl restart nfs-server, or nfs-ganesha)", s.err)
}

// report is what the worker of a replica says of it now, with the server's trouble.
func (s *nfsServer) report(replicaID string) *tarnv1.ReplicaReport {
	return s.tell(s.workers.report(replicaID))
}

// tell puts the server's trouble into what is said of an active replica: nobody can write it.
func (s *nfsServer) tell(r *tarnv1.ReplicaReport) *tarnv1.ReplicaReport {
	err := s.trouble()
	if err == nil || r.GetObservedRole() != tarnv1.Role_ROLE_ACTIVE || !s.workers.exportedByHost(r) {
		return r
	}
	r.Writable = false
	if r.Error == nil {
		s.mu.Lock()
		since := s.since
		s.mu.Unlock()
		r.Error = &tarnv1.ReplicaError{
			Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED, Message: err.Error(), Since: timestamppb.New(since), Retrying: true,
		}
	}
	return r
}
