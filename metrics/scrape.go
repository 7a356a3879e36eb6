package metrics

import (
	"math"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// scrape sends the gauge values of one scrape to Prometheus.
type scrape struct {
	metrics chan<- prometheus.Metric
	descs   *sync.Map // cache of descriptors by metric name, shared by all scrapes
	labels  []string
}

// with returns a copy of s that adds labels (alternating names and values) to every gauge.
func (s scrape) with(labels ...string) scrape {
	s.labels = labels
	return s
}

// gauge emits one series. labels are alternating names and values. If value is NaN, the series is
// omitted, so that an unknown value is not mistaken for zero.
func (s scrape) gauge(name, help string, value float64, labels ...string) {
	if math.IsNaN(value) {
		return
	}
	names, values := []string{}, []string{}
	for _, list := range [][]string{s.labels, labels} {
		for i := 0; i < len(list); i += 2 {
			names, values = append(names, list[i]), append(values, list[i+1])
		}
	}
	desc, known := s.descs.Load(name)
	if !known {
		desc, _ = s.descs.LoadOrStore(name, prometheus.NewDesc(name, help, names, nil))
	}
	s.metrics <- prometheus.MustNewConstMetric(desc.(*prometheus.Desc), prometheus.GaugeValue, value, values...)
}

// collector is a prometheus.Collector that calls emit at each scrape.
type collector struct {
	emit  func(scrape)
	descs sync.Map
}

func register(reg prometheus.Registerer, emit func(scrape)) { reg.MustRegister(&collector{emit: emit}) }

// Describe implements prometheus.Collector. It describes nothing, which makes the collector unchecked:
// the set of series varies between scrapes.
func (*collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	c.emit(scrape{metrics: ch, descs: &c.descs})
}
