package sim

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// keepAlive is how long a connection survives without an answer.
const keepAlive = 150 * time.Second

// network is TCP in memory. A write never blocks, and a cut link holds data back, as retransmission does.
type network struct {
	latency time.Duration

	mu        sync.Mutex
	listeners map[netip.AddrPort]*listener
	powered   map[netip.Addr]bool
	// dropped has the directions in which no packet passes, and blocked those in which a firewall stops whole connections.
	dropped, blocked map[route]bool
	conns            []*conn
	lastPort         uint16
	changed          chan struct{} // closed at the next change of links or power
}

type route struct{ from, to netip.Addr }

func (r route) back() route { return route{r.to, r.from} }

func newNetwork(latency time.Duration) *network {
	return &network{
		latency: latency, listeners: map[netip.AddrPort]*listener{}, powered: map[netip.Addr]bool{},
		dropped: map[route]bool{}, blocked: map[route]bool{}, changed: make(chan struct{}),
	}
}

// change applies f, and wakes all dialers and readers.
func (n *network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
	for _, c := range n.conns {
		c.wake()
	}
}

// connects reports whether a connection can be opened along r. The caller holds n.mu, or is the only goroutine that calls change.
func (n *network) connects(r route) bool {
	return n.powered[r.from] && n.powered[r.to] && !n.dropped[r] && !n.dropped[r.back()] && !n.blocked[r]
}

// probe does the work of keep-alive probes: it ends the connections whose other end is gone.
func (n *network) probe() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = slices.DeleteFunc(n.conns, func(c *conn) bool { return c.err != nil })
	for _, c := range n.conns {
		switch answers := n.connects(c.opened); {
		case answers && c.peer.forgotten():
			c.fail(syscall.ECONNRESET)
		case answers:
			c.answered = time.Now()
		case time.Since(c.answered) > keepAlive:
			c.fail(syscall.ETIMEDOUT)
		}
	}
}

// sockets are those of one process.
type sockets struct {
	net  *network
	ip   netip.Addr
	dead bool // guarded by network.mu
}

// close ends the process's use of the network. If its machine has power, the peers see their connections closed.
func (s *sockets) close() {
	s.net.change(func() {
		s.dead = true
		for _, c := range s.net.conns {
			if c.owner == s {
				c.close()
			}
		}
	})
}

// listen takes the port from any earlier listener.
func (s *sockets) listen(port uint16) net.Listener {
	l := &listener{owner: s, addr: netip.AddrPortFrom(s.ip, port), queue: make(chan net.Conn, 256), closed: make(chan struct{})}
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if !s.dead {
		s.net.listeners[l.addr] = l
	}
	return l
}

func (s *sockets) dial(ctx context.Context, _, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	for err == nil {
		sleep(2 * s.net.latency)
		c, changed := s.connect(to)
		switch {
		case c != nil:
			return c, nil
		case changed == nil:
			err = syscall.ECONNREFUSED
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			err = os.ErrDeadlineExceeded
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
}

// connect returns a connection, or a channel to wait for if there is no answer, or neither for a refusal.
func (s *sockets) connect(to netip.AddrPort) (*conn, <-chan struct{}) {
	n := s.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	switch {
	case s.dead:
		return nil, nil
	case !n.connects(route{s.ip, to.Addr()}):
		return nil, n.changed
	case l == nil || l.owner.dead || len(l.queue) == cap(l.queue):
		return nil, nil
	}
	ours, theirs := n.pair(s, l.owner, to.Port())
	l.queue <- theirs
	return ours, nil
}

// pipe connects two processes of one machine.
func (s *sockets) pipe(other *sockets) (ours, theirs net.Conn) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	return s.net.pair(s, other, 0)
}

func (n *network) pair(from, to *sockets, port uint16) (ours, theirs *conn) {
	n.lastPort++
	end := func(owner *sockets, port uint16) *conn {
		c := &conn{owner: owner, addr: netip.AddrPortFrom(owner.ip, port), opened: route{from.ip, to.ip}, woken: make(chan struct{}, 1)}
		c.answered = time.Now()
		n.conns = append(n.conns, c)
		return c
	}
	ours, theirs = end(from, 32768+n.lastPort%28000), end(to, port)
	ours.peer, theirs.peer = theirs, ours
	return ours, theirs
}

type listener struct {
	owner  *sockets
	addr   netip.AddrPort
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	n := l.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[l.addr] == l {
		delete(n.listeners, l.addr)
	}
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }
