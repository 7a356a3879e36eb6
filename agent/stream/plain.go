package stream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/internal/loop"
	"tarn/zfs"
)

// PlainConfig allows stream data to be sent without TLS inside networks that an operator has declared
// trusted. Both hosts must be configured for it. Authorization and the stream's result still use
// mutual TLS. The receiver opens the plain connection with a single-use ticket that is valid for one
// peer address and a few seconds. The stream's checksums do not protect against an attacker.
type PlainConfig struct {
	// Listen is host:port where connections are accepted.
	Listen string
	// Listener is used instead of opening Listen. Run closes it.
	Listener net.Listener
	// Advertise is the IP:port at which receivers reach the listener.
	Advertise string
	// Networks are the trusted networks. A peer outside them gets its streams over TLS.
	Networks []netip.Prefix
	// Smallest is the size of the smallest increment that is worth a connection, which costs two round trips and
	// TCP's slow start. Smaller ones stay in TLS.
	Smallest int64
	// Logger is required.
	Logger *slog.Logger
}

const (
	ticketBytes = 32
	// ticketLife is how long a ticket stays valid.
	ticketLife = 10 * time.Second
	// maxKnocks limits the number of accepted connections that have not sent their ticket yet.
	maxKnocks = 64
)

type ticket [ticketBytes]byte

// waiting is a stream that waits for the receiver's plain connection.
type waiting struct {
	peer netip.Addr
	conn chan *net.TCPConn // buffered, so that deliver never blocks
}

// Door is the listener for plain streams. Safe for concurrent use.
type Door struct {
	cfg PlainConfig

	mu      sync.Mutex
	tickets map[ticket]waiting
}

// NewDoor validates cfg and returns a Door. Listening starts with Run.
func NewDoor(cfg PlainConfig) (*Door, error) {
	if cfg.Listener == nil && cfg.Listen == "" || cfg.Logger == nil || len(cfg.Networks) == 0 {
		return nil, fmt.Errorf("plain streams need a place to listen, trusted networks and a logger: %w", zfs.ErrInvalid)
	}
	if _, err := netip.ParseAddrPort(cfg.Advertise); err != nil {
		return nil, fmt.Errorf("plain streams need IP:port to advertise: %v: %w", err, zfs.ErrInvalid)
	}
	return &Door{cfg: cfg, tickets: map[ticket]waiting{}}, nil
}

// Run accepts connections until ctx ends.
func (d *Door) Run(ctx context.Context) error {
	listener := d.cfg.Listener
	if listener == nil {
		var err error
		if listener, err = new(net.ListenConfig).Listen(ctx, "tcp", d.cfg.Listen); err != nil {
			return fmt.Errorf("open listener for plain streams: %w", err)
		}
	}
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	defer stop()
	var g errgroup.Group
	g.SetLimit(maxKnocks)
	defer g.Wait() //nolint:errcheck // knocks return nothing
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept plain stream: %w", err)
		}
		if err != nil {
			d.cfg.Logger.Warn("accept plain stream", "err", err)
			_ = loop.Backoff(ctx, 0)
			continue
		}
		// Reject hosts without a ticket at once, so that they cannot use up the maxKnocks slots.
		if !d.expects(conn) {
			d.refuse(conn)
			continue
		}
		g.Go(func() error { d.admit(conn); return nil })
	}
}

// admit reads a ticket from conn and passes conn to the stream that waits for it. It closes conn if
// the ticket is invalid.
func (d *Door) admit(conn net.Conn) {
	var t ticket
	_ = conn.SetDeadline(time.Now().Add(ticketLife))
	_, err := io.ReadFull(conn, t[:])
	tcp, ok := conn.(*net.TCPConn)
	if err != nil || !ok || !d.deliver(t, tcp) {
		d.refuse(conn)
	}
}

func (d *Door) refuse(conn net.Conn) {
	d.cfg.Logger.Warn("refused a plain connection", "peer", conn.RemoteAddr().String())
	_ = conn.Close()
}

// expects reports whether a ticket is outstanding for the remote address of conn.
func (d *Door) expects(conn net.Conn) bool {
	peer := addrOf(conn.RemoteAddr().String())
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.tickets {
		if w.peer == peer {
			return true
		}
	}
	return false
}

// deliver passes conn to the stream that waits for ticket t, and reports whether it did. The ticket is
// consumed even if it comes from the wrong address, so it cannot be used twice.
func (d *Door) deliver(t ticket, conn *net.TCPConn) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	w, ok := d.tickets[t]
	delete(d.tickets, t)
	if !ok || addrOf(conn.RemoteAddr().String()) != w.peer {
		return false
	}
	_ = conn.SetDeadline(time.Time{})
	w.conn <- conn
	return true
}

// trusts reports whether a remote address may receive plain streams. A nil Door trusts none.
func (d *Door) trusts(remote string) bool {
	return d != nil && within(d.cfg.Networks, addrOf(remote))
}

// issue creates a ticket for the host at remote. The caller must call forget.
func (d *Door) issue(remote string) (ticket, waiting) {
	var t ticket
	_, _ = rand.Read(t[:]) // never fails, by its documentation
	w := waiting{peer: addrOf(remote), conn: make(chan *net.TCPConn, 1)}
	d.mu.Lock()
	d.tickets[t] = w
	d.mu.Unlock()
	return t, w
}

// forget invalidates a ticket and closes a connection that arrived too late to be used.
func (d *Door) forget(t ticket, w waiting) {
	d.mu.Lock()
	delete(d.tickets, t)
	d.mu.Unlock()
	select {
	case conn := <-w.conn:
		_ = conn.Close()
	default:
	}
}

// await returns the connection that presented the ticket, waiting at most ticketLife.
func (w waiting) await(ctx context.Context) (*net.TCPConn, error) {
	select {
	case conn := <-w.conn:
		return conn, nil
	case <-time.After(ticketLife):
		return nil, fmt.Errorf("receiver did not open its plain connection, is the port blocked? %w", ErrUnreachable)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func within(networks []netip.Prefix, a netip.Addr) bool {
	return a.IsValid() && slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

// addrOf returns the IP address of an IP:port, unmapped and without zone, or the zero Addr if hostPort
// does not parse.
func addrOf(hostPort string) netip.Addr {
	ap, err := netip.ParseAddrPort(hostPort)
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap().WithZone("")
}

// tooSmall reports whether a step is an increment that is known to be smaller than PlainConfig.Smallest.
func (d *Door) tooSmall(step Step) bool {
	return step.From != 0 && step.Estimate > 0 && step.Estimate < d.cfg.Smallest
}
