package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// Limits bounds the connections of one port. A field that is zero takes its default.
type Limits struct {
	// Anonymous is the maximum number of connections that have not authenticated yet. Default 1,024.
	Anonymous int
	// AnonymousPerHost is the maximum number of such connections from one remote address. Default 256.
	AnonymousPerHost int
	// PerIdentity is the maximum number of connections of one certificate or user. Control nodes are
	// exempt. Default 256.
	PerIdentity int
	// Known is the maximum number of authenticated connections. Default 16,384.
	Known int
	// Patience is how long a connection may stay anonymous before it is closed. Default 30 s.
	Patience time.Duration
}

func (l Limits) withDefaults() Limits {
	for _, d := range []struct {
		field *int
		value int
	}{{&l.Anonymous, 1024}, {&l.AnonymousPerHost, 256}, {&l.PerIdentity, 256}, {&l.Known, 16_384}} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	if l.Patience <= 0 {
		l.Patience = 30 * time.Second
	}
	return l
}

// ErrTooMany is wrapped by the error for a connection beyond Limits.PerIdentity or Limits.Known.
var ErrTooMany = errors.New("too many connections")

// Admission limits the connections of a port, so that no peer can exhaust the server's memory or lock
// others out. Anonymous connections are limited in number and time, and authenticated ones per
// identity. It is safe for concurrent use.
type Admission struct {
	// Refuse returns an error if the identity in a client certificate must be rejected. It is optional
	// and must be set before the first connection. It is called only during a handshake: use Drop to
	// close the open connections of an identity that is rejected later.
	Refuse func(id string) error

	limits Limits

	mu        sync.Mutex
	anonymous int
	known     int
	hosts     map[string]int // number of anonymous connections by remote address
	ids       map[string]map[*admittedConn]struct{}
}

// NewAdmission returns an Admission without connections.
func NewAdmission(limits Limits) *Admission {
	return &Admission{limits: limits.withDefaults(), hosts: map[string]int{}, ids: map[string]map[*admittedConn]struct{}{}}
}

// Drop closes all connections of an identity, including those with requests in flight, and returns
// their number.
func (a *Admission) Drop(id string) int {
	a.mu.Lock()
	open := slices.Collect(maps.Keys(a.ids[id]))
	a.mu.Unlock()
	for _, conn := range open {
		// The peer and the serving goroutine both notice the close, so its error is of no use.
		_ = conn.Close()
	}
	return len(open)
}

// Listener wraps l so that connections beyond the limits are closed at once, without reading from
// them.
func (a *Admission) Listener(l net.Listener) net.Listener { return &admittingListener{l, a} }

type admittingListener struct {
	net.Listener
	admission *Admission
}

// Accept implements net.Listener.
func (l *admittingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if admitted := l.admission.enter(conn); admitted != nil {
			return admitted, nil
		}
		// The connection is rejected, so an error from Close changes nothing.
		_ = conn.Close()
	}
}

// Admit applies the limits to conn, for ports that have no listener to wrap. It returns the connection
// to use in place of conn, or false if a limit is reached. A connection that never authenticates is
// closed after Limits.Patience.
func (a *Admission) Admit(conn net.Conn) (net.Conn, bool) {
	if admitted := a.enter(conn); admitted != nil {
		return admitted, true
	}
	return nil, false
}

// Config returns a copy of conf whose handshakes attribute each connection to the identity in its
// client certificate.
func (a *Admission) Config(conf *tls.Config) *tls.Config {
	out, choose := conf.Clone(), conf.GetConfigForClient
	out.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		chosen := conf
		if choose != nil {
			var err error
			if chosen, err = choose(hello); err != nil {
				return nil, err
			}
		}
		conn, ok := hello.Conn.(*admittedConn)
		if !ok {
			return chosen, nil
		}
		chosen = chosen.Clone()
		verify := chosen.VerifyConnection
		chosen.VerifyConnection = func(cs tls.ConnectionState) error {
			if verify != nil {
				if err := verify(cs); err != nil {
					return err
				}
			}
			id, err := Peer(cs)
			if err != nil {
				return nil // Without a certificate the connection stays anonymous.
			}
			if err := conn.claim(id.ID, id.Role == RoleControl); err != nil || a.Refuse == nil {
				return err
			}
			// Refuse comes after claim, so that a concurrent Drop either finds the connection or
			// precedes this check.
			return a.Refuse(id.ID)
		}
		return chosen, nil
	}
	return out
}

type connKey struct{}

// ConnContext is a function for http.Server.ConnContext. It stores the connection in the context, so
// that handlers can call Claim.
func (a *Admission) ConnContext(ctx context.Context, conn net.Conn) context.Context {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	return context.WithValue(ctx, connKey{}, conn)
}

// Claim attributes the connection of a request to an identity that authenticated without a
// certificate. Errors wrap ErrTooMany.
func Claim(ctx context.Context, id string) error {
	if conn, ok := ctx.Value(connKey{}).(*admittedConn); ok {
		return conn.claim(id, false)
	}
	return nil
}

// GossipLimits returns the limits for a gossip port, whose connections last for one exchange.
func GossipLimits() Limits { return Limits{Anonymous: 512, AnonymousPerHost: 64} }

// AdminLimits returns the limits for an admin port. Monitoring systems keep their connections open,
// and these stay anonymous because the port reads no certificates.
func AdminLimits() Limits {
	return Limits{Anonymous: 128, AnonymousPerHost: 32, Patience: 24 * time.Hour}
}

func (a *Admission) enter(conn net.Conn) *admittedConn {
	host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		host = conn.RemoteAddr().String()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.anonymous >= a.limits.Anonymous || a.hosts[host] >= a.limits.AnonymousPerHost {
		return nil
	}
	a.anonymous++
	a.hosts[host]++
	c := &admittedConn{Conn: conn, admission: a, host: host}
	c.patience = time.AfterFunc(a.limits.Patience, c.closeIfAnonymous)
	return c
}

// admittedConn counts as anonymous until it is claimed, and then counts against its owner.
// Admission.mu guards known, gone and owner.
type admittedConn struct {
	net.Conn
	admission *Admission
	host      string
	patience  *time.Timer

	known, gone bool
	owner       string
}

// NetConn returns the underlying connection, for socket options.
func (c *admittedConn) NetConn() net.Conn { return c.Conn }

func (c *admittedConn) claim(id string, exempt bool) error {
	a := c.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	if c.known || c.gone {
		return nil
	}
	if !exempt && (len(a.ids[id]) >= a.limits.PerIdentity || a.known >= a.limits.Known) {
		return ErrTooMany
	}
	c.patience.Stop()
	c.leaveAnonymous()
	a.known++
	c.known, c.owner = true, id
	if a.ids[id] == nil {
		a.ids[id] = map[*admittedConn]struct{}{}
	}
	a.ids[id][c] = struct{}{}
	return nil
}

// leaveAnonymous removes the connection from the counts of anonymous connections. The caller holds
// Admission.mu.
func (c *admittedConn) leaveAnonymous() {
	a := c.admission
	a.anonymous--
	if a.hosts[c.host]--; a.hosts[c.host] == 0 {
		delete(a.hosts, c.host)
	}
}

// closeIfAnonymous closes the connection unless it has authenticated.
func (c *admittedConn) closeIfAnonymous() {
	c.admission.mu.Lock()
	known := c.known
	c.admission.mu.Unlock()
	if !known {
		_ = c.Close()
	}
}

// Close implements net.Conn.
func (c *admittedConn) Close() error {
	c.leave()
	return c.Conn.Close()
}

func (c *admittedConn) leave() {
	a := c.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	if c.gone {
		return
	}
	c.gone = true
	c.patience.Stop()
	if !c.known {
		c.leaveAnonymous()
		return
	}
	a.known--
	if delete(a.ids[c.owner], c); len(a.ids[c.owner]) == 0 {
		delete(a.ids, c.owner)
	}
}
