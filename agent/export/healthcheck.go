package export

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	// askEvery is the interval between health checks of an NFS server.
	askEvery = 5 * time.Second
	// askPatience is the timeout of one health check, which needs no disk access.
	askPatience = 10 * time.Second
	// askTries is the number of consecutive failures after which a server counts as hung, not just
	// busy.
	askTries = 3
)

// errDeaf means that a server does not answer the NULL procedure.
var errDeaf = errors.New("the NFS server does not answer")

// Ask checks an NFS server's health by calling the NULL procedure of the given NFS version, as a
// mounting client does. The call goes over the network and through the threads that serve clients.
func Ask(ctx context.Context, address string, version uint32) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", dialAddress(address))
	if err != nil {
		return fmt.Errorf("%w: %w", errDeaf, err)
	}
	defer func() { _ = conn.Close() }() // there is no data to lose
	late, _ := ctx.Deadline()
	_ = conn.SetDeadline(late) // cannot fail on an open connection
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	// A server that closes the connection is alive: it rejects clients from ports of 1024 and above.
	if err := null(conn, version); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		return fmt.Errorf("%w: %w", errDeaf, err)
	}
	return nil
}

// dialAddress returns the address to dial for a local listener: a wildcard host becomes loopback.
func dialAddress(address string) string {
	host, port, err := net.SplitHostPort(address)
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		host = "127.0.0.1"
		if ip != nil && ip.To4() == nil {
			host = "::1"
		}
		return net.JoinHostPort(host, port)
	}
	return address
}

// null calls procedure 0 of the NFS program (RFC 5531: one record, no credentials).
func null(conn io.ReadWriter, version uint32) error {
	const xid, program, last = 0x7461726e, 100003, 1 << 31
	var call []byte
	for _, word := range []uint32{last | 40, xid, 0, 2, program, version, 0, 0, 0, 0, 0} {
		call = binary.BigEndian.AppendUint32(call, word)
	}
	if _, err := conn.Write(call); err != nil {
		return err
	}
	// Unread bytes would reset the connection, which NFS-Ganesha logs.
	answer := make([]byte, 128)
	if _, err := io.ReadAtLeast(conn, answer, 12); err != nil { // record length, XID, message type
		return err
	}
	if binary.BigEndian.Uint32(answer[4:]) != xid || binary.BigEndian.Uint32(answer[8:]) != 1 {
		return errors.New("what answers there is no NFS server")
	}
	return nil
}

// waitUntilHung calls ask at the interval every. It returns the last error when ask has failed
// askTries times in a row, or nil when ctx ends.
func waitUntilHung(ctx context.Context, every time.Duration, ask func(context.Context) error) error {
	ticker := time.Tick(every)
	for failed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		}
		err := ask(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			failed = 0
		default:
			if failed++; failed == askTries {
				return err
			}
		}
	}
}
