package netns

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// RFC 5227 waits for seconds, which clients would feel at each promotion. Neighbours on a wire
// answer within a millisecond, and later probes find the others.
const (
	probes    = 3
	probeWait = 20 * time.Millisecond
)

// Probe returns an error if somebody else has the address. With Routed it looks at this host only.
func (a Attachment) Probe() error {
	if a.VLAN == 0 && a.Parent == Host && local(a.Address.Addr()) {
		return errors.New("it is an address of this host: take it out of the ranges")
	}
	if a.Routed {
		return nil
	}
	var self net.HardwareAddr
	err := a.Namespace.Do(func() error {
		link, err := netlink.LinkByName(Uplink)
		if err == nil {
			self = link.Attrs().HardwareAddr
		}
		return err
	})
	from, name := a.Parent, a.Interface // ipvlan leaves the answers to its parent
	if a.VLAN != 0 {
		from, name = a.Namespace, Uplink
	}
	return errors.Join(err, from.Do(func() error { return probe(name, a.Address.Addr(), self) }))
}

func local(a netip.Addr) bool {
	routes, err := netlink.RouteGet(a.AsSlice())
	return err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
}

func probe(name string, address netip.Addr, self net.HardwareAddr) error {
	link, err := working(name)
	if err != nil {
		return err
	}
	wire, err := openWire(link, address)
	if err != nil {
		return err
	}
	defer release(wire)
	frame := make([]byte, 128)
	for range probes {
		_ = wire.SetDeadline(time.Now().Add(probeWait)) // of an open socket: never fails
		_, err := wire.Write(probeFrame(link.Attrs().HardwareAddr, address))
		for n := 0; err == nil; n, err = wire.Read(frame) {
			if mac := claimant(frame[:n], address); mac != nil && !bytes.Equal(mac, self) {
				return fmt.Errorf("the machine with MAC address %s answers for it: take it from there, or give the share another address", mac)
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("ask who has the address: %w", err)
		}
	}
	return nil
}

// Announce tells neighbours and switches once where the address is, if the namespace has it.
func (a Attachment) Announce() error {
	return a.Namespace.Do(func() error {
		link, err := a.holder()
		if err != nil || a.Routed {
			return err
		}
		wire, err := openWire(link, a.Address.Addr())
		if err != nil {
			return err
		}
		defer release(wire)
		_, _ = wire.Write(announceFrame(link.Attrs().HardwareAddr, a.Address.Addr())) // it may get lost anyway
		return nil
	})
}

// release does not wait: closing a packet socket takes the kernel tens of milliseconds.
func release(wire *os.File) { go wire.Close() }

// openWire returns a socket for whole frames, which receives those that may claim the address.
func openWire(link netlink.Link, address netip.Addr) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	kind, at := layout(address)
	raw := address.AsSlice()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0xfffff004}, // SKF_AD_PKTTYPE: frames of VLANs are for other hosts
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.PACKET_OTHERHOST, Jt: 5},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0xfffff008}, // SKF_AD_IFINDEX: or for another link
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: uint32(link.Attrs().Index), Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: uint32(at + len(raw) - 4)},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: binary.BigEndian.Uint32(raw[len(raw)-4:]), Jf: 1},
		{Code: unix.BPF_RET, K: 128},
		{Code: unix.BPF_RET},
	}
	err = errors.Join(
		unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16(kind), Ifindex: link.Attrs().Index}))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("bind a packet socket: %w", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), link.Attrs().Name), nil
}
