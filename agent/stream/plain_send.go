package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"time"

	"tarn/zfs"
)

// plainOffer is the value of headerPlain. It directs the receiver to the plain connection.
type plainOffer struct {
	Address string `json:"address"`
	Ticket  []byte `json:"ticket"`
}

// deliverPlain responds with a ticket and sends the stream over the connection that presents it. The
// HTTP response stays open, because its trailer carries the result.
func (s *Server) deliverPlain(w http.ResponseWriter, r *http.Request, src zfs.Stream, moved func(n int)) (int64, error) {
	t, place := s.cfg.Door.issue(r.RemoteAddr)
	defer s.cfg.Door.forget(t, place)
	w.Header().Set(headerPlain, string(encode(plainOffer{Address: s.cfg.Door.cfg.Advertise, Ticket: t[:]})))
	w.WriteHeader(http.StatusOK)
	if err := http.NewResponseController(w).Flush(); err != nil {
		return 0, fmt.Errorf("offer plain stream: %v: %w", err, ErrUnreachable)
	}
	conn, err := place.await(r.Context())
	if err != nil {
		return 0, err
	}
	stop := context.AfterFunc(r.Context(), func() { _ = conn.Close() })
	defer stop()
	n, err := s.movePlain(conn, src, moved)
	if cerr := conn.Close(); err == nil && cerr != nil {
		err = fmt.Errorf("end plain stream: %v: %w", cerr, ErrUnreachable)
	}
	return n, err
}

func (s *Server) movePlain(conn *net.TCPConn, src zfs.Stream, moved func(n int)) (int64, error) {
	arm := func() { _ = conn.SetWriteDeadline(time.Now().Add(s.cfg.StallTimeout)) }
	pipe, ok := src.(zfs.Filer)
	if !ok {
		return s.copy(conn, src, arm, moved)
	}
	// Unlike io.Copy, this needs no pipe in between, and moves up to a full pipe in each system call.
	from, badPipe := pipe.File().SyscallConn()
	to, badConn := conn.SyscallConn()
	if err := errors.Join(badPipe, badConn); err != nil {
		return 0, fmt.Errorf("move stream: %w", err)
	}
	var total int64
	for {
		n, err := zfs.Splice(to, from, math.MaxInt, arm)
		if errors.Is(err, io.EOF) {
			return total, nil
		}
		if err != nil {
			return total, fmt.Errorf("move stream: %v: %w", err, ErrUnreachable)
		}
		total += int64(n)
		moved(n)
	}
}
