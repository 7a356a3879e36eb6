package export

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// Client is one access rule in the form that servers understand.
type Client struct {
	// Prefix is masked: 10.0.0.0/8, never 10.1.2.3/8.
	Prefix   netip.Prefix `json:"prefix"`
	ReadOnly bool         `json:"read_only"`
}

// clientsOf translates access rules into clients; with readOnly, all clients are read-only. A rule
// with an invalid address, without a level, or with a prefix that accepts rejects is returned as a
// RuleError and does not affect the others. The result has one entry per prefix, with the wider access
// if two rules name it. It is sorted most specific first, so the first match is the one that applies.
func clientsOf(rules []*tarnv1.ExportRule, readOnly bool, accepts func(netip.Prefix) error) ([]Client, []*tarnv1.RuleError) {
	widest := map[netip.Prefix]bool{}
	var refused []*tarnv1.RuleError
	for _, rule := range rules {
		client, err := translate(rule, readOnly)
		if err == nil {
			err = accepts(client.Prefix)
		}
		if err != nil {
			refused = append(refused, &tarnv1.RuleError{AccessRuleId: rule.GetAccessRuleId(), Message: err.Error()})
			continue
		}
		before, seen := widest[client.Prefix]
		widest[client.Prefix] = client.ReadOnly && (before || !seen)
	}
	clients := make([]Client, 0, len(widest))
	for prefix, ro := range widest {
		clients = append(clients, Client{Prefix: prefix, ReadOnly: ro})
	}
	slices.SortFunc(clients, func(a, b Client) int {
		return cmp.Or(a.Prefix.Addr().BitLen()-b.Prefix.Addr().BitLen(),
			b.Prefix.Bits()-a.Prefix.Bits(), a.Prefix.Addr().Compare(b.Prefix.Addr()))
	})
	return clients, refused
}

// matchClient returns the first client whose prefix contains addr, or false if there is none.
func matchClient(clients []Client, addr netip.Addr) (client Client, ok bool) {
	addr = addr.Unmap().WithZone("")
	for _, c := range clients {
		if c.Prefix.Contains(addr) {
			return c, true
		}
	}
	return Client{}, false
}

// halves splits a /0 prefix into two /1 prefixes, and returns any other unchanged. Servers misparse
// /0: exportfs shifts its mask by 32 bits, and Ganesha takes it for a path.
func halves(p netip.Prefix) []netip.Prefix {
	if p.Bits() > 0 {
		return []netip.Prefix{p}
	}
	low := netip.PrefixFrom(p.Addr(), 1)
	if p.Addr().Is4() {
		return []netip.Prefix{low, netip.PrefixFrom(netip.AddrFrom4([4]byte{0x80}), 1)}
	}
	return []netip.Prefix{low, netip.PrefixFrom(netip.AddrFrom16([16]byte{0x80}), 1)}
}

func translate(rule *tarnv1.ExportRule, readOnly bool) (Client, error) {
	prefix, err := ParsePrefix(rule.GetAccessTo())
	if err != nil {
		return Client{}, err
	}
	switch rule.GetAccessLevel() {
	case tarnv1.AccessLevel_ACCESS_LEVEL_RO:
		return Client{Prefix: prefix, ReadOnly: true}, nil
	case tarnv1.AccessLevel_ACCESS_LEVEL_RW:
		return Client{Prefix: prefix, ReadOnly: readOnly}, nil
	}
	return Client{}, fmt.Errorf("access level %q is neither rw nor ro", rule.GetAccessLevel())
}

// ParsePrefix parses an IPv4 or IPv6 prefix, or an address as a prefix of full length. It rejects bits
// beyond the mask, because such a rule is misleading. It also rejects zones, which mean nothing to a
// server, and IPv4-mapped IPv6 addresses.
func ParsePrefix(text string) (netip.Prefix, error) {
	prefix, err := netip.ParsePrefix(text)
	if err != nil {
		addr, addrErr := netip.ParseAddr(text)
		if addrErr != nil || addr.Zone() != "" {
			return netip.Prefix{}, fmt.Errorf("%q is neither an IP address nor a prefix", text)
		}
		prefix = netip.PrefixFrom(addr, addr.BitLen())
	}
	switch {
	case prefix.Addr().Is4In6():
		return netip.Prefix{}, fmt.Errorf("%q is IPv4 written as IPv6: write %s", text, prefix.Addr().Unmap())
	case prefix != prefix.Masked():
		return netip.Prefix{}, fmt.Errorf("%q has bits beyond its mask: write %s", text, prefix.Masked())
	}
	return prefix, nil
}

// anyPrefix accepts every prefix. It is the check for servers without restrictions.
func anyPrefix(netip.Prefix) error { return nil }
