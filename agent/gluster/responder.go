package gluster

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"tarn/agent/netns"
)

// patience limits a step that a healthy program completes at once.
const patience = 20 * time.Second

// responder gives one process its volfile, in place of glusterd.
type responder struct {
	// name is the volume's name for this process. It is secret, since any local user can reach a TCP port.
	name     string
	volumeID string
	fetched  chan struct{}

	mu      sync.Mutex
	volfile string
	conn    net.Conn // of the process
}

func newResponder(volumeID, volfile string) *responder {
	return &responder{name: rand.Text(), volumeID: volumeID, volfile: volfile, fetched: make(chan struct{}, 1)}
}

// listenForHead listens on a random loopback address. NFS-Ganesha always asks port 24007, and libgfapi
// takes no port from the host name, so only the address can tell the responders of a machine apart.
func listenForHead(in netns.Namespace) (listener net.Listener, err error) {
	for range 3 {
		var ip [4]byte
		_, _ = rand.Read(ip[:]) // it never fails
		ip[0], ip[1] = 127, 128+ip[1]%127
		err = in.Do(func() (err error) {
			listener, err = net.Listen("tcp4", netip.AddrPortFrom(netip.AddrFrom4(ip), 24007).String())
			return err
		})
		if !errors.Is(err, syscall.EADDRINUSE) {
			return listener, err
		}
	}
	return nil, errors.New("needs TCP port 24007, which another program has, probably glusterd: run `systemctl disable --now glusterd`")
}

// serve answers the calls on a connection.
func (s *responder) serve(conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(patience)) // until the caller has shown the name
	for {
		record, err := readRecord(conn)
		if err != nil || s.answer(conn, decodeCall(record)) != nil {
			return
		}
	}
}

func (s *responder) answer(conn net.Conn, c call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, name := c.arguments.word(), c.arguments.opaque()
	isFetch := c.program == handshakeProgram && c.procedure == procGetSpec
	if isFetch && subtle.ConstantTimeCompare(name, []byte(s.name)) == 1 {
		s.conn = conn
		_ = conn.SetDeadline(time.Time{}) // on a closed connection the write fails, too
	}
	reply := words(c.xid, 1, 0, 0, 0)
	switch {
	case conn != s.conn:
		return errors.New("the caller does not know the volume's name")
	case c.program == 0:
		return nil
	case isFetch:
		reply = appendOpaque(appendOpaque(append(reply, words(0, uint32(len(s.volfile)), 0)...), s.volfile), "")
		select {
		case s.fetched <- struct{}{}:
		default:
		}
	case c.program == handshakeProgram && c.procedure == procGetVolumeInfo:
		const key = "volume_id"
		dictionary := string(words(1, uint32(len(key)), uint32(len(s.volumeID)+1))) + key + "\x00" + s.volumeID + "\x00"
		reply = appendOpaque(appendOpaque(append(reply, words(0, 0, 0)...), ""), dictionary)
	default:
		reply = append(reply, words(3)...) // PROC_UNAVAIL
	}
	return writeRecord(conn, reply)
}

// replace gives the process a volfile with other options, and waits until they are in force.
//
// The process confirms nothing. But it has two event threads, and a thread applies a volfile, under a
// lock, before it reads the next message. So a third request shows that one of two replies was applied.
func (s *responder) replace(ctx context.Context, volfile string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for range 3 {
		if err := s.announce(volfile); err != nil {
			return err
		}
		select {
		case <-s.fetched:
		case <-ctx.Done():
			return fmt.Errorf("GlusterFS does not fetch its new options: %w", context.Cause(ctx))
		}
	}
	return nil
}

// announce tells the process to fetch a volfile.
func (s *responder) announce(volfile string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.volfile = volfile; s.conn == nil {
		return errors.New("GlusterFS has not fetched its options")
	}
	select {
	case <-s.fetched:
	default:
	}
	return writeRecord(s.conn, emptyCall(callbackProgram, procFetchSpec))
}
