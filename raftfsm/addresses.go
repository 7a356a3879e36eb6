package raftfsm

import (
	"math/big"
	"net/netip"
	"slices"
	"strings"
)

const (
	maxRanges = 64
	// manyAddresses caps the size that is reported for an address pool.
	manyAddresses = 1 << 32
)

// span is an inclusive range of addresses.
type span struct{ first, last netip.Addr }

func (s span) overlaps(o span) bool { return !s.last.Less(o.first) && !o.last.Less(s.first) }

// space is the set of addresses that an address pool or a subnet can allocate.
type space struct {
	prefix  netip.Prefix
	gateway netip.Addr
	spans   []span
	// last is the most recently allocated address; it may be zero.
	last netip.Addr
}

// parseSpace validates a prefix with its gateway and ranges. field names the prefix in refusals.
func parseSpace(field, prefix, gateway string, ranges []string) (s space, no *Error) {
	var err error
	s.prefix, err = netip.ParsePrefix(prefix)
	switch a := s.prefix.Addr(); {
	case err != nil || !a.IsGlobalUnicast() || a.Is4In6() || s.prefix.Bits() < 8:
		return s, refuse(InvalidArgument, field, "%q is no network of unicast addresses, such as 10.0.5.0/24 or fd00:5::/64", prefix)
	case s.prefix != s.prefix.Masked():
		return s, refuse(InvalidArgument, field, "%s has host bits: write %s", prefix, s.prefix.Masked())
	case len(ranges) > maxRanges:
		return s, refuse(InvalidArgument, "ranges", "are %d, %d are allowed", len(ranges), maxRanges)
	}
	s.gateway, _ = netip.ParseAddr(gateway)
	linkLocal := s.prefix.Addr().Is6() && netip.MustParsePrefix("fe80::/10").Contains(s.gateway)
	if gateway != "" && !s.prefix.Contains(s.gateway) && !linkLocal {
		return s, refuse(InvalidArgument, "gateway", "%q is no address of %s", gateway, s.prefix)
	}
	s.spans, no = parseSpans(ranges, hostsOf(s.prefix))
	return s, no
}

func parseSpans(ranges []string, all span) (spans []span, _ *Error) {
	if len(ranges) == 0 {
		return []span{all}, nil
	}
	for _, text := range ranges {
		ends := strings.SplitN(text, "-", 2)
		first, _ := netip.ParseAddr(strings.TrimSpace(ends[0]))
		last, _ := netip.ParseAddr(strings.TrimSpace(ends[len(ends)-1]))
		if first.Less(all.first) || last.Less(first) || all.last.Less(last) || strings.Contains(text, "%") {
			return nil, refuse(InvalidArgument, "ranges", "%q is not FIRST-LAST within %s-%s", text, all.first, all.last)
		}
		if slices.ContainsFunc(spans, span{first, last}.overlaps) {
			return nil, refuse(InvalidArgument, "ranges", "%s overlaps another range", text)
		}
		spans = append(spans, span{first, last})
	}
	return spans, nil
}

// hostsOf returns the host addresses of a prefix: all but the first and the last, unless the prefix
// has at most two.
func hostsOf(p netip.Prefix) span {
	raw := p.Addr().AsSlice()
	for bit := p.Bits(); bit < len(raw)*8; bit++ {
		raw[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(raw)
	if p.Bits() >= last.BitLen()-1 {
		return span{p.Addr(), last}
	}
	return span{p.Addr().Next(), last.Prev()}
}

func (s space) has(a netip.Addr) bool {
	return a != s.gateway && s.prefix.Contains(a) && slices.ContainsFunc(s.spans, span{a, a}.overlaps)
}

func (s space) overlaps(o space) bool {
	return slices.ContainsFunc(s.spans, func(x span) bool { return slices.ContainsFunc(o.spans, x.overlaps) })
}

// free returns the first unused address after s.last, wrapping around. A released address is thus
// reused as late as possible, because a partitioned host may still have it configured.
func (s space) free(used map[string]bool) (string, bool) {
	order := s.spans
	if i := slices.IndexFunc(order, span{s.last, s.last}.overlaps); i >= 0 {
		order = slices.Concat([]span{{s.last.Next(), order[i].last}}, order[i+1:], order[:i+1])
	}
	for _, x := range order {
		for a := x.first; a.IsValid() && !x.last.Less(a); a = a.Next() {
			if a != s.gateway && !used[a.String()] {
				return a.String(), true
			}
		}
	}
	return "", false
}

func (s space) size() uint64 {
	n := new(big.Int)
	for _, x := range s.spans {
		n.Add(n, new(big.Int).SetBytes(x.last.AsSlice())).Sub(n, new(big.Int).SetBytes(x.first.AsSlice()))
		if !x.overlaps(span{s.gateway, s.gateway}) {
			n.Add(n, big.NewInt(1))
		}
	}
	if !n.IsUint64() {
		return manyAddresses
	}
	return min(n.Uint64(), manyAddresses)
}
