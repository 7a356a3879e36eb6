package nfs3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/buildbarn/go-xdr/pkg/rpcserver"
	"golang.org/x/sync/errgroup"
)

// Config configures a Server. Key is required.
type Config struct {
	// Key authenticates file handles. It must have 16 bytes or more, and be the same at every start.
	Key []byte
	// Serving reports whether this host may serve a tree now, for writing if readOnly is false. It is
	// called before each request and again before the reply, so it must be fast. If it is nil, serving
	// is always allowed.
	Serving func(path string, readOnly bool) bool
	// AnyPort admits clients from source ports of 1024 and above. Any unprivileged program on such a
	// client can then claim to be any user.
	AnyPort bool
	// MaxConnections limits concurrent connections, by default to 512. One address may use a quarter.
	MaxConnections int
	// IdleTimeout ends a connection on which nothing happens, by default 15 min.
	IdleTimeout time.Duration
	Logger      *slog.Logger

	// sync flushes one open file to disk. Tests replace it.
	sync func(*os.File) error
	// programs returns the RPC programs to serve on a connection.
	programs func(*session) map[uint32]rpcserver.Service
}

// Export is one tree and who may reach it.
type Export struct {
	// Path is the absolute local path. Name is the path that clients mount, by default Path.
	Path, Name string
	FSID       FSID
	Squash     Squash
	// Anonymous is the identity of squashed users; nil for the user and the group 65534.
	Anonymous *Identity
	// Mount means that Path is a mountpoint, and is served only while a file system is mounted there.
	Mount bool
	// Access reports whether a client may access the tree, and whether only for reading.
	Access func(netip.Addr) (readOnly, ok bool)
}

// maxRunning limits the number of concurrent requests, each of which holds up to maxData bytes.
const maxRunning = 64

// Server serves trees. Safe for concurrent use.
type Server struct {
	config Config
	seal   sealer
	slots  chan struct{}

	mu    sync.Mutex
	trees map[string]*tree // by path
	fsids map[FSID]*tree   // the same trees
	conns map[netip.Addr]int
	open  int
}

// New returns a Server without trees.
func New(config Config) (*Server, error) {
	if len(config.Key) < 16 {
		return nil, errors.New("nfs server needs a key of 16 bytes or more")
	}
	if config.Serving == nil {
		config.Serving = func(string, bool) bool { return true }
	}
	config.MaxConnections = cmp.Or(config.MaxConnections, 512)
	config.IdleTimeout = cmp.Or(config.IdleTimeout, 15*time.Minute)
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	if config.programs == nil {
		config.programs = (*session).programs
	}
	if config.sync == nil {
		config.sync = (*os.File).Sync
	}
	s := &Server{
		config: config, seal: sealer{config.Key}, slots: make(chan struct{}, maxRunning),
		trees: map[string]*tree{}, fsids: map[FSID]*tree{}, conns: map[netip.Addr]int{},
	}
	return s, nil
}

// Export starts serving a tree, or replaces its rules. New rules apply from the next request on, also
// to existing connections and handles.
func (s *Server) Export(e Export) error {
	if !filepath.IsAbs(e.Path) || filepath.Clean(e.Path) != e.Path || e.Access == nil {
		return fmt.Errorf("export %q: want a clean absolute path and rules", e.Path)
	}
	e.Name = cmp.Or(e.Name, e.Path)
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.fsids[e.FSID]; other != nil && other.path != e.Path {
		return fmt.Errorf("export %s: fsid %x is that of %s", e.Path, e.FSID, other.path)
	}
	t := s.trees[e.Path]
	if t == nil {
		t = newTree(e)
	}
	s.unlist(t)
	s.trees[e.Path], s.fsids[e.FSID] = t, t
	t.mu.Lock()
	t.rules = e
	t.mu.Unlock()
	t.closing.Store(false) // a failed Unexport may have set it
	return nil
}

// Unexport stops serving a tree. When it returns nil, no request is running in the tree and none of
// its files is open.
func (s *Server) Unexport(ctx context.Context, path string) error {
	s.mu.Lock()
	t := s.trees[path]
	delete(s.trees, path)
	if t != nil {
		s.unlist(t)
	}
	s.mu.Unlock()
	if t == nil {
		return nil
	}
	if err := t.drain(ctx); err != nil {
		// Put the tree back with all access denied, so that the caller's retry waits for it again.
		s.mu.Lock()
		if s.trees[path] == nil {
			t.mu.Lock()
			t.rules.Access = func(netip.Addr) (bool, bool) { return false, false }
			t.mu.Unlock()
			s.trees[path] = t
			s.fsids[t.export().FSID] = cmp.Or(s.fsids[t.export().FSID], t)
		}
		s.mu.Unlock()
		return fmt.Errorf("requests still run in %s: %w", path, err)
	}
	return nil
}

// unlist removes a tree from the index by FSID, which makes its handles stale. The caller holds s.mu.
func (s *Server) unlist(t *tree) {
	if id := t.export().FSID; s.fsids[id] == t {
		delete(s.fsids, id)
	}
}

// byFSID finds the tree of a handle.
func (s *Server) byFSID(fsid FSID) *tree {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fsids[fsid]
}

// byPath finds the tree that a path is in, and the rest of the path.
func (s *Server) byPath(path string) (*tree, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var best *tree
	longest := ""
	for _, t := range s.trees {
		if name := t.export().Name; (path == name || strings.HasPrefix(path, name+"/")) && len(name) > len(longest) {
			best, longest = t, name
		}
	}
	if best == nil {
		return nil, ""
	}
	return best, strings.TrimPrefix(strings.TrimPrefix(path, longest), "/")
}

// Serve accepts connections on ln until ctx ends, then closes ln and all
// connections and returns nil.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	group, ctx := errgroup.WithContext(ctx)
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() })
	defer stop()
	group.Go(func() error {
		for {
			conn, err := ln.Accept()
			if ctx.Err() != nil {
				if err == nil {
					_ = conn.Close()
				}
				return nil
			}
			if isResourceError(err) {
				s.config.Logger.Warn("NFS clients have to wait", "err", err)
				select {
				case <-time.After(scarcePause):
				case <-ctx.Done():
				}
				continue
			}
			if err != nil {
				return fmt.Errorf("accept NFS client: %w", err)
			}
			peer, ok := s.admit(conn)
			if !ok {
				_ = conn.Close()
				continue
			}
			group.Go(func() error {
				defer s.leave(peer.Addr())
				s.serve(ctx, conn, peer)
				return nil
			})
		}
	})
	return group.Wait()
}

// scarcePause is the delay before the next Accept after the system ran out of resources.
const scarcePause = 100 * time.Millisecond

// isResourceError reports whether err is a temporary shortage of file descriptors or memory.
func isResourceError(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// admit counts a new connection and returns its peer. It returns false if a connection limit is
// reached or the source port is not allowed.
func (s *Server) admit(conn net.Conn) (netip.AddrPort, bool) {
	peer, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	if err != nil {
		return peer, false
	}
	peer = netip.AddrPortFrom(peer.Addr().Unmap().WithZone(""), peer.Port())
	if !s.config.AnyPort && peer.Port() >= 1024 {
		s.config.Logger.Info("NFS client refused: its port is not below 1024", "client", peer)
		return peer, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open >= s.config.MaxConnections || s.conns[peer.Addr()] >= max(1, s.config.MaxConnections/4) {
		return peer, false
	}
	s.open++
	s.conns[peer.Addr()]++
	return peer, true
}

func (s *Server) leave(addr netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	if s.conns[addr]--; s.conns[addr] <= 0 {
		delete(s.conns, addr)
	}
}
