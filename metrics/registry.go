package metrics

import (
	"net/http"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Build identifies the binary. Its fields are labels of tarn_build_info.
type Build struct {
	Version  string
	Revision string
}

// NewRegistry returns a registry with the collectors for the Go runtime, the process and
// tarn_build_info. Each process creates exactly one; there is no global registry.
func NewRegistry(build Build) *prometheus.Registry {
	reg := prometheus.NewRegistry()
	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "tarn_build_info",
		Help: "Always 1; the labels say which build this is.",
	}, []string{"version", "revision", "goversion"})
	info.WithLabelValues(build.Version, build.Revision, runtime.Version()).Set(1)
	reg.MustRegister(
		info,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return reg
}

// Limits for scrapes. A scraper that exceeds them is assumed to be broken.
const (
	scrapesInFlight = 4
	scrapeTimeout   = 30 * time.Second
)

// Handler returns an HTTP handler that serves the metrics of gatherer. If one collector fails, the
// others are still served.
func Handler(gatherer prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{
		ErrorHandling:       promhttp.ContinueOnError,
		MaxRequestsInFlight: scrapesInFlight,
		Timeout:             scrapeTimeout,
		EnableOpenMetrics:   true,
	})
}

// maker creates metrics and registers them. A duplicate name is a programming error and panics at
// start-up.
type maker struct{ reg prometheus.Registerer }

func (m maker) counter(name, help string, labels ...string) *prometheus.CounterVec {
	v := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	m.reg.MustRegister(v)
	return v
}

// initSeries creates the series of v for every combination of the label values, at zero, and returns
// v. Prometheus does not count a series that first appears with the value 1 as an increase, so the
// first event would be missed otherwise.
func initSeries(v *prometheus.CounterVec, values ...[]string) *prometheus.CounterVec {
	combinations := [][]string{nil}
	for _, of := range values {
		var longer [][]string
		for _, c := range combinations {
			for _, value := range of {
				longer = append(longer, append(slices.Clip(c), value))
			}
		}
		combinations = longer
	}
	for _, c := range combinations {
		v.WithLabelValues(c...)
	}
	return v
}

func (m maker) gauge(name, help string, labels ...string) *prometheus.GaugeVec {
	v := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	m.reg.MustRegister(v)
	return v
}

func (m maker) histogram(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	v := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
	m.reg.MustRegister(v)
	return v
}

// rpcBuckets and stepBuckets return histogram buckets in seconds. RPCs are either fast or stuck;
// replication steps range from a tiny increment to the full copy of a large share.
func rpcBuckets() []float64 {
	return []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 15, 60}
}

func stepBuckets() []float64 {
	return []float64{.005, .01, .025, .05, .1, .25, .5, 1, 5, 15, 60, 300, 1800, 7200, 43200}
}

// RegisterName exports the name of the node or host, which alerts and legends show in place of its address.
func RegisterName(reg prometheus.Registerer, name string) {
	maker{reg}.gauge("tarn_process_info", "Always 1; host is the name of the control-plane node or storage host.", "host").WithLabelValues(name).Set(1)
}
