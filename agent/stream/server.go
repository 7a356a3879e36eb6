package stream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"tarn/agent/verify"
	"tarn/zfs"
)

// Planner is the part of the storage that the server queries to plan a step.
type Planner interface {
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	DecodeToken(ctx context.Context, token string) (zfs.TokenInfo, error)
	Estimate(ctx context.Context, req zfs.SendRequest) (int64, error)
	Compare(ctx context.Context, previous, next zfs.Version) (zfs.Change, error)
}

// Holder protects incremental bases with holds and bookmarks, and releases them.
type Holder interface {
	Hold(ctx context.Context, tag string, snapshots ...string) error
	Release(ctx context.Context, tag string, snapshots ...string) error
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
}

// Sender starts send streams.
type Sender interface {
	Send(ctx context.Context, req zfs.SendRequest) (zfs.Stream, error)
}

// Digester reads snapshots for comparisons.
type Digester interface {
	Digests(ctx context.Context, req zfs.DigestRequest) iter.Seq2[zfs.Digest, error]
}

// Engine is the storage interface that the server needs.
type Engine interface {
	Planner
	Holder
	Sender
	Digester
}

// Grant is a peer's permission to pull from one source replica.
type Grant struct {
	// Dataset that holds the source replica.
	Dataset string
	// Epoch is the source's epoch. The receiver's must be equal.
	Epoch uint64
	// Raw is true if the share is encrypted and is sent with zfs send --raw.
	Raw bool
	// Confidential keeps the stream inside TLS, also on a trusted network. So does Raw.
	Confidential bool
	// Refusal, if set, is the answer to each pull.
	Refusal error
	// Flags are the zfs.StreamFlags with which the source received its own data, or empty if it never
	// received any.
	Flags string
	// NoHolds marks the receivers' bases with bookmarks instead of holds, which would make a user's
	// zfs destroy fail.
	NoHolds bool
	// Replicas are the ids of the peer's replicas that may receive. Nil allows any.
	Replicas []string
	// Past returns the snapshots to send to a receiver in addition to users' snapshots and the newest.
	// have is ordered newest first. Optional.
	Past func(receiver string, have []zfs.GUID, versions zfs.History) map[zfs.GUID]bool
	// Spare keeps retention from destroying a snapshot for some minutes, and returns false if it is too late. Optional.
	Spare func(zfs.GUID) bool
	// PoolHasAny reports whether any dataset of the pool has one of some snapshots. Optional.
	PoolHasAny func(context.Context, []zfs.GUID) (bool, error)
	// Until is the last snapshot to send, or 0 for the newest.
	Until zfs.GUID
	// Stopping has the versions that the source knows of while it stops for a promotion, and is otherwise nil. Clients
	// wait then, and the promotion itself compares the heads.
	Stopping zfs.History
	// LastOnly leaves out all snapshots before that one, also users'.
	LastOnly bool
	// Properties reads the share's ZFS properties. Optional.
	Properties func(ctx context.Context) (Properties, error)
	// Key reads the share's encryption key. It is nil unless the peer is to have that.
	Key func() ([]byte, error)
	// InPlace is the id of the source replica if users may rename Dataset, and otherwise "".
	InPlace string
	// Verify fails if Dataset is no longer the replica's, because a user has given its name to another.
	// Optional.
	Verify func(ctx context.Context) error
	// Blocks goes to the receiver with each step, and Comparisons admits its requests for digests. Both are optional.
	Blocks      *verify.Source
	Comparisons *verify.Gate
}

// Config configures a Server. Engine, Board, Authorize, PeerID and Logger are required.
type Config struct {
	Engine Engine
	Board  *Board
	// Authorize decides whether a host may pull from a replica of this host. Its error is logged; the
	// peer gets only ErrDenied.
	Authorize func(peerHostID, shareID, sourceReplicaID string) (Grant, error)
	// PeerID returns the host id in the client's certificate.
	PeerID func(*http.Request) (string, error)
	// Can returns the stream flags that Engine supports. Nil means none. It must not block.
	Can func() zfs.StreamFlags
	// Sent is called with the size of each chunk sent. It is optional and must not block.
	Sent func(shareID, sourceReplicaID string, n int64)
	// StallTimeout aborts a stream if the receiver accepts no data for this long. 0 means 10 minutes.
	StallTimeout time.Duration
	// Tickets go to the peers with the answers to their polls. Optional.
	Tickets *Tickets
	// Door accepts the connections of plain streams. If it is nil, every stream uses TLS.
	Door *Door
	// MaxStreams limits the number of concurrent streams; further requests wait. 0 means 64.
	MaxStreams int
	// Logger is required.
	Logger *slog.Logger
}

// DefaultStall is the default stall timeout. It is long because the transaction groups of a busy pool
// can block a receive for tens of seconds.
const DefaultStall = 10 * time.Minute

const defaultStreams = 64

// Server answers other agents. It is an http.Handler for /v1/heads, /v1/pull, /v1/digests,
// /v1/properties, /v1/key and /v1/instance, safe for concurrent use.
type Server struct {
	cfg     Config
	mux     *http.ServeMux
	slots   chan struct{}
	buffers *sync.Pool
	// instance is the answer to AskInstance.
	instance string

	mu       sync.Mutex
	steps    map[string]map[string]position // by source and receiving replica: not settled yet
	backlogs map[string]*backlog            // by SOURCE/RECEIVER
	writes   map[string]writeSearch         // by dataset
	polled   map[string]time.Time           // by peer: when its last poll began
}

// NewServer checks cfg and returns a handler; it starts nothing.
func NewServer(cfg Config) (*Server, error) {
	if cfg.Engine == nil || cfg.Board == nil || cfg.Authorize == nil || cfg.PeerID == nil || cfg.Logger == nil {
		return nil, fmt.Errorf("stream server needs engine, board, authorize, peer id and logger: %w", zfs.ErrInvalid)
	}
	if cfg.StallTimeout <= 0 {
		cfg.StallTimeout = DefaultStall
	}
	if cfg.Sent == nil {
		cfg.Sent = func(string, string, int64) {}
	}
	if cfg.MaxStreams <= 0 {
		cfg.MaxStreams = defaultStreams
	}
	s := &Server{
		cfg: cfg, mux: http.NewServeMux(), slots: make(chan struct{}, cfg.MaxStreams), instance: rand.Text(),
		buffers: newBuffers(), steps: map[string]map[string]position{}, writes: map[string]writeSearch{}, polled: map[string]time.Time{},
		backlogs: map[string]*backlog{},
	}
	s.mux.HandleFunc("POST "+pathHeads, s.heads)
	s.mux.HandleFunc("POST "+pathPull, s.pull)
	s.mux.HandleFunc("POST "+pathDigests, s.digests)
	s.mux.HandleFunc("POST "+pathProperties, s.properties)
	s.mux.HandleFunc("POST "+pathKey, s.key)
	s.mux.HandleFunc("GET "+pathInstance, s.tellInstance)
	return s, nil
}

// newBuffers returns a pool of *[]byte of bufferSize. Pooling matters because most streams are far
// smaller than a buffer.
func newBuffers() *sync.Pool {
	return &sync.Pool{New: func() any { return new(make([]byte, bufferSize)) }}
}

// ServeHTTP dispatches by path.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.mux.ServeHTTP(w, r) }

func (s *Server) heads(w http.ResponseWriter, r *http.Request) {
	begun := time.Now()
	peer, err := s.cfg.PeerID(r)
	if err != nil {
		s.fail(w, fmt.Errorf("identify peer: %v: %w", err, ErrDenied))
		return
	}
	req, err := decodeHeads(r.Body)
	if err != nil {
		s.fail(w, err)
		return
	}
	s.notePoll(peer, begun)
	var tickets <-chan issued
	if s.cfg.Tickets != nil {
		tickets = s.cfg.Tickets.polled(peer, req.Pledges)
	}
	a, ok := s.waitHeads(r.Context(), peer, req, tickets)
	if !ok {
		s.notePoll(peer, time.Time{})
		return
	}
	if r.Header.Get(headerApart) == "" {
		for i := range a.Heads {
			a.Heads[i].Apart, a.Heads[i].Final = false, false
		}
	}
	a.Held = int64(time.Since(begun))
	w.Header().Set("Content-Type", "application/json")
	if _, err := w.Write(encode(a)); err != nil {
		s.cfg.Logger.Debug("answer heads poll", "peer", peer, "err", err)
	}
}

func (s *Server) notePoll(peer string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.polled[peer] = at
}

// Listens reports whether a host polls for new snapshots at present.
func (s *Server) Listens(peer string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.polled[peer]) < 3*maxPollWait
}

// waitHeads blocks until the peer's heads change, it gets a ticket, or the poll times out. ok is false if the peer
// disconnected.
func (s *Server) waitHeads(ctx context.Context, peer string, req headsBody, tickets <-chan issued) (a headsAnswer, ok bool) {
	var ticket *Ticket
	select {
	case next := <-tickets: // a busy board always has news
		ticket = s.cfg.Tickets.leaves(peer, next)
	default:
	}
	for timer, late := time.After(req.wait()), false; ; {
		a, news, changed := s.cfg.Board.answer(peer, req, time.Now())
		if a.Ticket = ticket; news || late || ticket != nil {
			return a, true
		}
		select {
		case <-changed:
		case next := <-tickets:
			ticket = s.cfg.Tickets.leaves(peer, next)
		case <-timer:
			late = true
		case <-ctx.Done():
			return a, false
		}
	}
}

func (s *Server) fail(w http.ResponseWriter, err error) {
	text := err
	if errors.Is(err, ErrDenied) {
		// Log the reason, but do not reveal it to an unauthorized peer.
		s.cfg.Logger.Warn("refused a peer", "err", err)
		text = ErrDenied
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(httpStatus(err))
	if _, werr := w.Write(encodeError(text)); werr != nil {
		s.cfg.Logger.Debug("answer with error", "err", werr)
	}
}

// grant authenticates and authorizes the peer, and checks that both sides are in the same epoch.
func (s *Server) grant(r *http.Request, req pullBody) (Grant, error) {
	peer, err := s.cfg.PeerID(r)
	if err != nil {
		return Grant{}, fmt.Errorf("identify peer: %v: %w", err, ErrDenied)
	}
	g, err := s.cfg.Authorize(peer, req.Share, req.Source)
	if err != nil {
		return Grant{}, fmt.Errorf("authorize host %s for replica %s: %v: %w", peer, req.Source, err, ErrDenied)
	}
	if g.Replicas != nil && !slices.Contains(g.Replicas, req.Replica) {
		return Grant{}, fmt.Errorf("replica %s is not of host %s: %w", req.Replica, peer, ErrDenied)
	}
	// A request with Want creates a new share from a snapshot, and that share's epochs are unrelated
	// to this one's.
	if req.Want == 0 && g.Epoch != req.Epoch {
		return Grant{}, fmt.Errorf("source is in epoch %d, receiver in %d: %w", g.Epoch, req.Epoch, ErrEpoch)
	}
	return g, nil
}
