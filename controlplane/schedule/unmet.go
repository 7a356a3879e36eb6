package schedule

import tarnv1 "tarn/proto/tarn/v1"

// Unmet returns the first requirement that a pool with an existing replica of the share does not meet;
// "" if it meets all. It does not check free space, health and other replicas.
func (r *Request) Unmet(h *tarnv1.Host, p *tarnv1.Pool) string {
	s := &search{Request: r, zones: r.allowedZones(), domain: p.GetReplicationDomain(), specs: r.matchedSpecs()}
	e := &poolEntry{host: h, pool: p, caps: newCapabilitySet(h, p)}
	for _, ask := range []func(*poolEntry) string{s.zone, s.domainRefusal, s.capabilities} {
		if reason := ask(e); reason != "" {
			return reason
		}
	}
	return ""
}
