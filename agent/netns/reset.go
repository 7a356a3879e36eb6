package netns

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Reset aborts the TCP connections to a port of the namespace from the clients that match, like ss --kill. It needs
// CAP_NET_ADMIN, and a kernel with CONFIG_INET_DIAG_DESTROY.
func (n Namespace) Reset(port uint16, match func(netip.Addr) bool) error {
	return n.Do(func() (err error) {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			sockets, unlisted := netlink.SocketDiagTCP(family)
			err = errors.Join(err, unlisted)
			for _, s := range sockets {
				if client, _ := netip.AddrFromSlice(s.ID.Destination); s.State == netlink.TCP_ESTABLISHED && s.ID.SourcePort == port && match(client) {
					err = errors.Join(err, destroy(s))
				}
			}
		}
		return err
	})
}

// destroy is netlink.SocketDestroy for both address families. It sends struct inet_diag_req_v2 of linux/inet_diag.h.
func destroy(s *netlink.Socket) error {
	body := []byte{0: s.Family, 1: unix.IPPROTO_TCP, 43: 0}
	binary.BigEndian.PutUint32(body[8:], uint32(s.ID.SourcePort)<<16|uint32(s.ID.DestinationPort))
	own, peer := s.ID.Source, s.ID.Destination
	if s.Family == unix.AF_INET {
		own, peer = own.To4(), peer.To4()
	}
	copy(body[12:], own)
	copy(body[28:], peer)
	for _, word := range []uint32{s.ID.Interface, s.ID.Cookie[0], s.ID.Cookie[1]} {
		body = binary.NativeEndian.AppendUint32(body, word)
	}
	request := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	request.AddRawData(body)
	if _, err := request.Execute(unix.NETLINK_INET_DIAG, 0); !errors.Is(err, unix.ENOENT) { // it may have been closed
		return err
	}
	return nil
}
