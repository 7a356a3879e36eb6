package netns

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
)

// Constants for building Ethernet frames of ARP (RFC 5227) and neighbour discovery (RFC 4861).

const (
	icmp6         = 58
	solicitation  = 135
	advertisement = 136
	override      = 0x20
)

// layout returns the EtherType of frames that claim an address of a's family, and the offset of the
// address in them.
func layout(a netip.Addr) (kind []byte, at int) {
	if a.Is4() {
		return []byte{0x08, 0x06}, 28
	}
	return []byte{0x86, 0xdd}, 62
}

// claimant returns the sender's MAC address if the frame claims the address a, and nil otherwise.
func claimant(frame []byte, a netip.Addr) net.HardwareAddr {
	kind, at := layout(a)
	if len(frame) < at || !bytes.Equal(frame[12:14], kind) || !bytes.HasPrefix(frame[at:], a.AsSlice()) ||
		a.Is6() && (frame[20] != icmp6 || frame[54] != advertisement) {
		return nil
	}
	if a.Is4() {
		return frame[22:28] // the ARP sender: a switch that answers for a machine may use its own MAC as source
	}
	return frame[6:12]
}

func probeFrame(mac []byte, a netip.Addr) []byte {
	raw := a.AsSlice()
	if a.Is4() {
		return arpRequest(mac, make([]byte, 4), raw)
	}
	solicited := append([]byte{0xff, 2, 11: 1, 0xff}, raw[13:]...)
	return icmpFrame(mac, make([]byte, 16), solicited, append([]byte{solicitation, 7: 0}, raw...))
}

func announceFrame(mac []byte, a netip.Addr) []byte {
	raw := a.AsSlice()
	if a.Is4() {
		return arpRequest(mac, raw, raw)
	}
	return icmpFrame(mac, raw, net.IPv6linklocalallnodes, slices.Concat([]byte{advertisement, 4: override, 7: 0}, raw, []byte{2, 1}, mac))
}

func arpRequest(mac, sender, target []byte) []byte {
	return slices.Concat(bytes.Repeat([]byte{0xff}, 6), mac, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}, mac, sender, make([]byte, 6), target)
}

// icmpFrame wraps an ICMPv6 message in a frame to a multicast group, and sets the message's checksum.
func icmpFrame(mac, from, group, message []byte) []byte {
	binary.BigEndian.PutUint16(message[2:], checksum(icmp6, from, group, message))
	header := []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, byte(len(message)), icmp6, 255}
	return slices.Concat([]byte{0x33, 0x33}, group[12:], mac, header, from, group, message)
}

// checksum computes the Internet checksum (RFC 1071), including the pseudo header of IPv4 or IPv6.
func checksum(protocol int, from, to, message []byte) uint16 {
	sum := len(message) + protocol
	for i, b := range slices.Concat(from, to, message) {
		sum += int(b) << (8 - 8*(i%2))
	}
	return ^uint16(sum % 0xffff)
}
