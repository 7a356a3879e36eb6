package raftfsm

import (
	"net/netip"
	"slices"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// A power is what a client may do. Of the rules that contain a client, the most specific one applies.
type power int

const (
	mayNothing power = iota
	mayRead
	mayWrite
)

func powerOf(rule *tarnv1.AccessRule) power {
	if rule.GetAccessLevel() == tarnv1.AccessLevel_ACCESS_LEVEL_RW {
		return mayWrite
	}
	return mayRead
}

// grants has the powers of rules by their clients.
type grants map[netip.Prefix]power

func grantsOf(rules []*tarnv1.AccessRule) grants {
	g := grants{}
	for _, rule := range rules {
		g[extraspec.Clients(rule.GetAccessTo())] = powerOf(rule)
	}
	return g
}

// at returns the power of those clients of a prefix that no more specific rule names.
func (g grants) at(clients netip.Prefix) power {
	for bits := clients.Bits(); bits >= 0; bits-- {
		if p, named := g[netip.PrefixFrom(clients.Addr(), bits).Masked()]; named {
			return p
		}
	}
	return mayNothing
}

// covers reports whether the rules wide let each client do what the rules narrow do.
func covers(wide, narrow []*tarnv1.AccessRule) bool {
	w, n := grantsOf(wide), grantsOf(narrow)
	return !slices.ContainsFunc(slices.Concat(wide, narrow), func(rule *tarnv1.AccessRule) bool {
		clients := extraspec.Clients(rule.GetAccessTo())
		return n.at(clients) > w.at(clients)
	})
}
