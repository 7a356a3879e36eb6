package netns

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Clients and Tickle only shorten the clients' wait after a move, so they report no errors.

// Clients returns IP:port of each client with an established TCP connection to port in the namespace.
func (a Attachment) Clients(port uint16) (all []string) {
	_ = a.Namespace.Do(func() error {
		// NFS-Ganesha serves an IPv4 address on an IPv6 socket.
		four, errFour := netlink.SocketDiagTCP(unix.AF_INET)
		six, errSix := netlink.SocketDiagTCP(unix.AF_INET6)
		for _, s := range append(four, six...) {
			if s.State == netlink.TCP_ESTABLISHED && s.ID.SourcePort == port && !s.ID.Destination.IsLoopback() {
				all = append(all, (&net.TCPAddr{IP: s.ID.Destination, Port: int(s.ID.DestinationPort)}).String())
			}
		}
		return errors.Join(errFour, errSix)
	})
	return all
}

// Tickle resets the connections that clients still have to the address's former host, so that they
// connect again sooner. It sends each client an ACK with wrong numbers. The kernel answers the
// client's reply with a reset.
func (a Attachment) Tickle(port uint16, clients []string) {
	if len(clients) == 0 {
		return
	}
	_ = a.Namespace.Do(func() error {
		own := a.Address.Addr().AsSlice()
		wire, err := net.ListenIP("ip:tcp", &net.IPAddr{IP: own})
		if err != nil {
			return err
		}
		_ = wire.SetWriteDeadline(time.Now().Add(time.Second))
		for _, text := range clients {
			if client, err := netip.ParseAddrPort(text); err == nil {
				segment, to := []byte{12: 5 << 4, 13: 0x10, 14: 1, 19: 0}, client.Addr().AsSlice()
				binary.BigEndian.PutUint32(segment, uint32(port)<<16|uint32(client.Port()))
				binary.BigEndian.PutUint16(segment[16:], checksum(unix.IPPROTO_TCP, own, to, segment))
				_, _ = wire.WriteToIP(segment, &net.IPAddr{IP: to})
			}
		}
		return wire.Close()
	})
}
