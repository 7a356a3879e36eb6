package gossip

import (
	"context"
	"net"
	"time"
)

const (
	// pings is the number of attempts after which UDP counts as blocked.
	pings       = 3
	connectTime = 750 * time.Millisecond
)

// Answers reports whether a member responds now to a ping or, failing that, accepts a TCP connection.
// The kernel accepts the connection, so a member that is merely busy counts as responding.
func (r *Ring) Answers(ctx context.Context, m Member) bool {
	return r.ping(m.Name, m.Addr, 1) == nil || Accepts(ctx, m.Addr)
}

// AnswersPings reports whether the member with that name and IP:port can be reached over UDP.
func (r *Ring) AnswersPings(name, addr string) bool { return r.ping(name, addr, pings) == nil }

func (r *Ring) ping(name, addr string, attempts int) error {
	list, err := r.running()
	if err != nil {
		return err
	}
	target, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return err
	}
	for range attempts {
		if _, err = list.Ping(name, target); err == nil {
			break
		}
	}
	return err
}

// Accepts reports whether a TCP connection to host:port succeeds soon.
func Accepts(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: connectTime}).DialContext(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	return err == nil
}
