package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tarn/agent/export"
	"tarn/agent/netns"
	"tarn/internal/durable"
)

var errClosed = errors.New("it is being removed; this is tried again")

// stateFile holds an endpoint's state. It is written before the namespace or the server is created.
const stateFile = "endpoint.json"

type state struct {
	netns.Attachment
	Grace   time.Duration
	Members map[string]member // by mountpoint
}

// member is a replica that an endpoint serves.
type member struct {
	Replica, Path string
	// End is when the replica's lease ends, or 0 if it never does.
	End time.Duration
	// Inner marks a member of a share group, for which the group's root takes the address.
	Inner bool `json:",omitempty"`
}

func (s state) hasInner() bool {
	for _, m := range s.Members {
		if m.Inner {
			return true
		}
	}
	return false
}

type endpoint struct {
	config  *Config
	awaited *awaited
	dir     string
	taken   chan []string // tells watch to announce the address and to reset these clients' connections

	// These are read without mu.
	known   atomic.Pointer[state]
	closed  atomic.Bool
	suspect atomic.Bool  // the last check has failed
	clients atomic.Value // Status.Clients

	changes batch
	mu      sync.Mutex
	next    *revision // of the running batch
	server  *running  // nil: none was started
	renewed time.Time
	// lockersNoted is set from noteLockHolders until the address is taken again.
	lockersNoted bool
}

// state returns the endpoint's current state. The caller must not modify its members.
func (e *endpoint) state() state { return *cmp.Or(e.known.Load(), &state{}) }

// draft returns a copy of the state that may be modified.
func (e *endpoint) draft() state {
	s, members := e.state(), map[string]member{}
	maps.Copy(members, s.Members)
	s.Members = members
	return s
}

func (e *endpoint) isService() bool { return filepath.Base(filepath.Dir(e.dir)) == addresses }

func (e *endpoint) load() error {
	var s state
	if err := durable.LoadJSON(filepath.Join(e.dir, stateFile), "move it away, and reboot, which ends its address", &s); err != nil {
		return err
	}
	e.known.Store(&s)
	return nil
}

func (e *endpoint) save(s state) error {
	if err := cmp.Or(os.MkdirAll(e.dir, 0o700), durable.SaveJSON(filepath.Join(e.dir, stateFile), s)); err != nil {
		return fmt.Errorf("record endpoint: %w", err)
	}
	e.known.Store(&s)
	return nil
}

// revision is the state that a batch has edited, and the result of saving it.
type revision struct {
	state
	edited bool
	err    error
}

// change edits the state and saves it. Without members it destroys the whole endpoint. An edit that fails must change nothing.
func (e *endpoint) change(ctx context.Context, edit func(*state) error) (refused error) {
	var own *revision
	e.changes.run(&e.mu, func() {
		if e.next == nil {
			e.next = &revision{state: e.draft()}
		}
		own, refused = e.next, edit(&e.next.state)
		own.edited = own.edited || refused == nil
	}, func() {
		e.next.err = e.commit(ctx, e.next)
		e.next = nil
	})
	return cmp.Or(refused, own.err)
}

func (e *endpoint) commit(ctx context.Context, r *revision) error {
	switch {
	case !r.edited:
		return nil
	case len(r.Members) == 0:
		return e.destroy(ctx)
	}
	return e.save(r.state)
}

// destroy removes the endpoint. The caller holds e.mu.
func (e *endpoint) destroy(ctx context.Context) error {
	e.server.stop()
	// Retire fails while a share is mounted below the directory.
	if err := export.Retire(ctx, e.dir); err != nil {
		return err
	}
	if err := e.state().Namespace.Destroy(); err != nil {
		return err
	}
	defer e.closed.Store(true)
	return os.RemoveAll(e.dir)
}

// join records a member, starts the endpoint's server if needed, and returns that server.
func (e *endpoint) join(ctx context.Context, a netns.Attachment, grace time.Duration, mountpoint string, m member) (*running, error) {
	err := e.change(ctx, func(s *state) error {
		if emptied := len(s.Members) == 0 && len(e.state().Members) > 0; emptied || e.closed.Load() {
			return errClosed
		}
		// The server is named after its address, so a whole group has to leave the former one first.
		readdressed := len(s.Members) > 0 && s.Address.Addr() != a.Address.Addr()
		if readdressed && (m.Inner || s.hasInner()) {
			return errClosed
		}
		if s.Attachment != a {
			if err := a.Namespace.Disconnect(); err != nil {
				return err
			}
		}
		s.Attachment, s.Grace, s.Members[mountpoint] = a, grace, m
		return nil
	})
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	err = e.start(ctx)
	return e.server, err
}

// resume starts the server of an endpoint that an earlier process has left.
func (e *endpoint) resume(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed.Load() || len(e.state().Members) == 0 {
		return nil
	}
	return e.start(ctx)
}

// leave unexports and removes a member. After the last member it destroys the whole endpoint.
func (e *endpoint) leave(ctx context.Context, mountpoint string) error {
	if e.isService() {
		if err := namespaceIn(e.dir).Disconnect(); err != nil {
			return fmt.Errorf("drop service address: %w", err)
		}
		e.noteLockHolders()
	}
	if err := e.unexport(ctx, mountpoint); err != nil {
		return err
	}
	return e.forget(ctx, mountpoint)
}

func (e *endpoint) forget(ctx context.Context, mountpoint string) error {
	return e.change(ctx, func(s *state) error {
		delete(s.Members, mountpoint)
		return nil
	})
}

// noteLockHolders asks the server once after it has lost its address, since each member that leaves ends its locks.
func (e *endpoint) noteLockHolders() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.server == nil || e.lockersNoted {
		return
	}
	if server, ok := e.server.Server.(locker); ok {
		e.lockersNoted = true
		e.awaited.noteLockHolders(filepath.Base(e.dir), server.LockHolders())
	}
}

// unexport removes a member's export. It does not hold e.mu meanwhile, so that a hung file system does
// not block the other members.
func (e *endpoint) unexport(ctx context.Context, mountpoint string) error {
	e.mu.Lock()
	server := e.server
	e.mu.Unlock()
	if server == nil {
		return export.Sever(ctx, e.dir, mountpoint)
	}
	return server.Remove(ctx, mountpoint)
}

// cover keeps the clients of the members around a mountpoint out of it.
func (e *endpoint) cover(ctx context.Context, mountpoint string) error {
	e.mu.Lock()
	server := e.server
	e.mu.Unlock()
	for member := range e.state().Members {
		if server == nil || !strings.HasPrefix(mountpoint, member+"/") {
			continue
		}
		if c, ok := server.Server.(coverer); ok {
			return c.Cover(ctx, mountpoint)
		}
	}
	return nil
}

func (e *endpoint) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.server.stop()
}
