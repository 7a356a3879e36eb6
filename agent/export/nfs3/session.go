package nfs3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/buildbarn/go-xdr/pkg/protocols/rpcv2"
	"github.com/buildbarn/go-xdr/pkg/rpcserver"
)

// Program numbers.
const (
	programNFS   = 100003
	programMount = 100005
)

// session is one connection.
type session struct {
	*Server
	peer netip.Addr
	from netip.AddrPort
	ctx  context.Context
	conn *clientConn
}

// serve handles one connection until the client closes it, the idle timeout passes, or ctx ends.
func (s *Server) serve(ctx context.Context, conn net.Conn, peer netip.AddrPort) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer conn.Close()
	client := &clientConn{Conn: conn, idle: s.config.IdleTimeout}
	client.taken.L = &client.mu
	c := &session{Server: s, peer: peer.Addr(), from: peer, ctx: ctx, conn: client}
	rpc := rpcserver.NewServer(s.config.programs(c), authenticator{&client.calls})
	err := rpc.HandleConnection(client, client)
	if err != nil && ctx.Err() == nil && !errors.Is(err, io.EOF) {
		s.config.Logger.Debug("NFS connection ended", "client", peer, "err", err)
	}
}

func (s *session) programs() map[uint32]rpcserver.Service {
	return map[uint32]rpcserver.Service{programNFS: s.program(3, nfsProcedures()), programMount: s.program(3, mountProcedures())}
}

// clientConn wraps a connection with an idle timeout and with backpressure on reads. A write error
// closes the connection, which also ends reading.
type clientConn struct {
	net.Conn
	idle time.Duration

	calls xidScanner

	mu      sync.Mutex
	replies int       // number of replies that are being written
	taken   sync.Cond // signaled when replies changes; uses mu
}

// maxReplies limits the unsent replies per connection. At the limit, no more requests are read.
const maxReplies = 8

// waitForRoom blocks until fewer than maxReplies replies are unsent. It cannot block forever, because
// writes have a deadline.
func (c *clientConn) waitForRoom() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.replies >= maxReplies {
		c.taken.Wait()
	}
}

func (c *clientConn) count(change int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replies += change
	c.taken.Broadcast()
}

func (c *clientConn) Read(p []byte) (int, error) {
	c.waitForRoom()
	if err := c.SetReadDeadline(time.Now().Add(c.idle)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(p)
	c.calls.pass(p[:n])
	return n, err
}

func (c *clientConn) Write(p []byte) (int, error) {
	c.count(1)
	defer c.count(-1)
	if err := c.SetWriteDeadline(time.Now().Add(time.Minute)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(p)
	if err != nil {
		_ = c.Close()
	}
	return n, err
}

type (
	callerKey struct{}
	xidKey    struct{}
)

// authenticator trusts the AUTH_SYS credentials that clients send. A call with AUTH_NONE runs as the
// anonymous user.
type authenticator struct{ calls *xidScanner }

func (a authenticator) Authenticate(ctx context.Context, cred, _ *rpcv2.OpaqueAuth) (context.Context, rpcv2.OpaqueAuth, rpcv2.AuthStat) {
	none := rpcv2.OpaqueAuth{Flavor: rpcv2.AUTH_NONE}
	caller := who{uid: anonymousID, gid: anonymousID}
	if xid, ok := a.calls.next(); ok {
		ctx = context.WithValue(ctx, xidKey{}, xid)
	}
	switch cred.Flavor {
	case rpcv2.AUTH_NONE:
	case rpcv2.AUTH_SYS:
		d := decoder{r: bytes.NewReader(cred.Body)}
		_ = d.u32() // stamp
		_ = d.bytes(maxName)
		caller.uid, caller.gid = d.u32(), d.u32()
		n := d.u32()
		if d.err != nil || n > 16 {
			return ctx, none, rpcv2.AUTH_BADCRED
		}
		for range n {
			caller.gids = append(caller.gids, d.u32())
		}
		if d.err != nil {
			return ctx, none, rpcv2.AUTH_BADCRED
		}
	default:
		return ctx, none, rpcv2.AUTH_TOOWEAK
	}
	return context.WithValue(ctx, callerKey{}, caller), none, rpcv2.AUTH_OK
}

// call is one request.
type call struct {
	*session
	who     who
	request *request // key in the duplicate request cache; nil for idempotent procedures
	in      decoder
	out     encoder
}

// procedure is one RPC procedure. decode reads the arguments from c.in and returns a function that
// does the work and writes the results to c.out. If that fails, the reply is the status followed by
// absent zero words, which mark the optional attributes as missing.
type procedure struct {
	name   string
	absent int
	decode func(c *call) func() error
}

// program returns an RPC service that dispatches to a table of procedures.
func (s *session) program(version uint32, table []procedure) rpcserver.Service {
	return func(ctx context.Context, vers, proc uint32, parameters io.ReadCloser, result func(int) io.Writer) (rpcv2.AcceptedReplyData, error) {
		switch {
		case vers != version:
			mismatch := &rpcv2.AcceptedReplyData_PROG_MISMATCH{}
			mismatch.MismatchInfo.Low, mismatch.MismatchInfo.High = version, version
			return mismatch, parameters.Close()
		case proc >= uint32(len(table)):
			return &rpcv2.AcceptedReplyData_default{Stat: rpcv2.PROC_UNAVAIL}, parameters.Close()
		}
		c := &call{session: s, in: decoder{r: parameters}}
		if caller, ok := ctx.Value(callerKey{}).(who); ok {
			c.who = caller
		} else {
			c.who = who{uid: anonymousID, gid: anonymousID}
		}
		p := table[proc]
		run := c.decodeCall(ctx, p, p.decode)
		if c.in.err != nil {
			return &rpcv2.AcceptedReplyData_default{Stat: rpcv2.GARBAGE_ARGS}, parameters.Close()
		}
		s.conn.waitForRoom()
		// The next request of the connection is read only when this one has its slot.
		select {
		case s.slots <- struct{}{}:
		case <-s.ctx.Done():
			return nil, s.ctx.Err()
		}
		defer func() { <-s.slots }()
		if err := parameters.Close(); err != nil {
			return nil, err
		}
		if err := c.answer(p, run); err != nil {
			return nil, err
		}
		_, err := result(len(c.out.b)).Write(c.out.b)
		return &rpcv2.AcceptedReplyData_SUCCESS{}, err
	}
}

// answer runs a procedure and writes its status. It recovers from a panic, which then closes the
// client's connection instead of crashing the agent.
func (c *call) answer(p procedure, run func() error) (fault error) {
	defer func() {
		if r := recover(); r != nil {
			c.config.Logger.Error("NFS procedure failed", "procedure", p.name, "client", c.peer, "err", r)
			fault = fmt.Errorf("procedure %s: %v", p.name, r)
		}
	}()
	if run == nil {
		return nil // NULL has no status
	}
	c.out.u32(uint32(statusOK))
	if err := run(); err != nil {
		c.config.Logger.Debug("NFS request refused", "procedure", p.name, "client", c.peer, "err", err)
		c.out.b = c.out.b[:0]
		c.out.u32(uint32(statusOf(err)))
		for range p.absent {
			c.out.u32(0)
		}
	}
	return nil
}
