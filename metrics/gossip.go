package metrics

import "github.com/prometheus/client_golang/prometheus"

func newGossipMembers(m maker) *prometheus.GaugeVec {
	return m.gauge("tarn_gossip_members", "Members of the gossip ring as this process sees it.", "state")
}

func newGossipRefused(m maker) *prometheus.CounterVec {
	return initSeries(m.counter("tarn_gossip_refused_total", "Announcements of members that this process kept out of the ring.", "reason"),
		[]string{"stranger", "address", "malformed"})
}

// RegisterGossipKeys registers a gauge for the number of gossip keys that the process can decrypt
// with. It calls keys at each scrape.
func RegisterGossipKeys(reg prometheus.Registerer, keys func() int) {
	register(reg, func(to scrape) {
		to.gauge("tarn_gossip_keys", "Gossip keys that this process can decrypt with; more than one during a rotation.", float64(keys()))
	})
}
