package schedule

import tarnv1 "tarn/proto/tarn/v1"

// Unmet says which requirement is not met by a pool that already has a replica of the share; ""
// for none. It does not check free space, health and other replicas.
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
