package sim

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"time"
)

func (m *machine) isAtHome() bool { return m.host != nil && !m.host.offsite }

// works reports whether a host's agent runs, and has its pool and its disk.
func (m *machine) works() bool {
	h := m.host
	return h.process != nil && h.process.ctx.Err() == nil && !h.poolLost.Load() && !h.frozen
}

func (h *host) certificateEnd() time.Time {
	text, _ := os.ReadFile(filepath.Join(h.disk, "pki", "node.pem"))
	if block, _ := pem.Decode(text); block != nil {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			return cert.NotAfter
		}
	}
	return time.Time{}
}

// linked reports whether two machines can call each other.
func (w *world) linked(a, b *machine) bool {
	return w.net.connects(route{a.ip, b.ip}) && w.net.connects(route{b.ip, a.ip})
}

// apart reports whether nothing at all passes between two machines.
func (w *world) apart(a, b *machine) bool {
	r := route{a.ip, b.ip}
	return !a.on() || !b.on() || w.net.dropped[r] && w.net.dropped[r.back()]
}

func (w *world) reachesANode(m *machine) bool {
	return slices.ContainsFunc(w.nodes, func(n *machine) bool { return n.node.process != nil && w.net.connects(route{m.ip, n.ip}) })
}

// quorum returns the nodes among which there must be a leader: a majority that are all linked, and apart from the others.
// After a takeover, that is also the survivor alone, until it boots or the other server has been back.
func (w *world) quorum() []*machine {
	for _, first := range w.nodes {
		side := slices.DeleteFunc(slices.Clone(w.nodes), func(n *machine) bool { return n.node.process == nil || !w.linked(first, n) })
		alone := w.oracle.absent != nil && first != w.oracle.absent && first.boots == w.oracle.service.wordOfBoot
		if (2*len(side) > len(w.nodes) || alone && len(side) == 1) && w.isClosed(side) {
			return side
		}
	}
	return nil
}

func (w *world) isClosed(side []*machine) bool {
	for _, a := range side {
		for _, b := range w.nodes {
			if inside := slices.Contains(side, b); inside && !w.linked(a, b) || !inside && b.node.process != nil && !w.apart(a, b) {
				return false
			}
		}
	}
	return true
}

// isLed reports whether a host works, and reaches the leader wherever that is.
func (w *world) isLed(m *machine) bool {
	quorum := w.quorum()
	return m.works() && len(quorum) > 0 && !slices.ContainsFunc(quorum, func(n *machine) bool { return !w.linked(m, n) })
}

// isHealthy reports whether all machines work, and all links.
func (w *world) isHealthy() bool {
	troubled := func(m *machine) bool {
		return !m.works() || m.host.any() || !w.oracle.isMember(m) || w.oracle.needsInvitation(m)
	}
	linked := len(w.net.dropped)+len(w.net.blocked) == 0 && len(w.quorum()) == len(w.nodes)
	return linked && w.oracle.absent == nil && !slices.ContainsFunc(w.hosts, troubled)
}

// isGone reports whether a host is off, or has lost all its links.
func (w *world) isGone(m *machine) bool {
	return !slices.ContainsFunc(w.machines, func(o *machine) bool { return o != m && !w.apart(m, o) })
}

// span is the time for which a condition has held without a break.
type span struct{ since time.Time }

func (s *span) note(holds bool) {
	switch {
	case !holds:
		s.since = time.Time{}
	case s.since.IsZero():
		s.since = time.Now()
	}
}

func (s span) holds() bool                    { return !s.since.IsZero() }
func (s span) lasts(least time.Duration) bool { return s.holds() && time.Since(s.since) >= least }
