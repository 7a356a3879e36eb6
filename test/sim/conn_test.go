package sim

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// conn is one end of a connection. network.mu guards it.
type conn struct {
	owner  *sockets
	peer   *conn
	addr   netip.AddrPort
	opened route // from the end that has dialed
	woken  chan struct{}

	in                 []segment
	deadline, answered time.Time
	err                error // net.ErrClosed, or why the connection has failed
	saidGoodbye        bool
}

// segment is one write on its way. Without data it is the end of the stream.
type segment struct {
	arrives time.Time
	data    []byte
}

func (c *conn) wake() {
	select {
	case c.woken <- struct{}{}:
	default:
	}
}

func (c *conn) fail(err error) {
	c.err = err
	c.wake()
}

// forgotten reports whether this end is gone without having told its peer.
func (c *conn) forgotten() bool { return c.err != nil && !c.saidGoodbye }

func (c *conn) close() {
	if c.err == nil && c.owner.net.powered[c.owner.ip] {
		c.send(nil)
		c.saidGoodbye = true
	}
	c.fail(net.ErrClosed)
}

func (c *conn) send(data []byte) {
	if c.peer.err != nil {
		return
	}
	next := segment{data: data}
	if n := c.owner.net; n.latency > 0 && c.owner.ip != c.peer.owner.ip {
		next.arrives = time.Now().Add(n.latency)
	}
	if c.peer.in = append(c.peer.in, next); len(c.peer.in) == 1 {
		c.peer.wake()
	}
}

func (c *conn) Read(p []byte) (int, error) {
	for {
		n, until, err := c.take(p)
		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		if until.IsZero() {
			<-c.woken
			continue
		}
		timer := time.NewTimer(time.Until(until))
		select {
		case <-c.woken:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// take reads the data that have arrived, or else returns when to look again.
func (c *conn) take(p []byte) (got int, until time.Time, err error) {
	n, now := c.owner.net, time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	switch until = c.deadline; {
	case c.err != nil:
		return 0, until, &net.OpError{Op: "read", Net: "tcp", Err: c.err}
	case !until.IsZero() && !now.Before(until):
		return 0, until, &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}
	case len(c.in) == 0 || n.dropped[route{c.peer.owner.ip, c.owner.ip}] || n.blocked[c.opened]:
		return 0, until, nil
	}
	next := &c.in[0]
	switch {
	case next.arrives.After(now) && (until.IsZero() || next.arrives.Before(until)):
		return 0, next.arrives, nil
	case next.arrives.After(now):
		return 0, until, nil
	case next.data == nil:
		return 0, until, io.EOF
	}
	got = copy(p, next.data)
	if next.data = next.data[got:]; len(next.data) == 0 {
		c.in = c.in[1:]
	}
	return got, until, nil
}

func (c *conn) Write(p []byte) (int, error) {
	n := c.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.err != nil {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: c.err}
	}
	if c.peer.forgotten() && n.connects(c.opened) {
		c.fail(syscall.ECONNRESET)
	}
	if len(p) > 0 {
		c.send(slices.Clone(p))
	}
	return len(p), nil
}

func (c *conn) Close() error {
	c.owner.net.mu.Lock()
	defer c.owner.net.mu.Unlock()
	c.close()
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.owner.net.mu.Lock()
	defer c.owner.net.mu.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(c.addr) }
func (c *conn) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(c.peer.addr) }
