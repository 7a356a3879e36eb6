package client

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitAckTime makes a connection fail when its data stay unacknowledged for ackTimeout.
func limitAckTime(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(ackTimeout.Milliseconds())) // pingTimeout remains
	})
}
