package web_test

import (
	"flag"
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"
)

var shares = flag.Int("shares", 1000, "number of shares in the benchmarks")

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkOverview loads the overview over TLS, each time after its facts have expired.
func BenchmarkOverview(b *testing.B) {
	s, report := fleet(b, *shares, nil)
	operator := loggedIn(s, token(s, s.Operator(), "olga", "operator", ""))
	const loads = 5
	var took, used time.Duration
	size := 0
	for range loads {
		<-time.After(7 * time.Second)
		report()
		began, before := time.Now(), processorTime(b)
		size = len(operator.get("/ui/").expect(b, http.StatusOK, fmt.Sprint("of ", *shares)).text)
		took, used = took+time.Since(began), used+processorTime(b)-before
	}
	b.ReportMetric(took.Seconds()*1000/loads, "ms/page")
	b.ReportMetric(used.Seconds()*1000/loads, "cpu-ms/page")
	b.ReportMetric(float64(size)/1000, "kB/page")
}

// BenchmarkOpenPages lets 50 operators keep the overview open for 30 s. The figure
// includes their HTTP clients, which run in the same process.
func BenchmarkOpenPages(b *testing.B) {
	s, report := fleet(b, *shares, nil)
	op := s.Operator()
	var browsers []*browser
	for i := range 50 {
		browsers = append(browsers, loggedIn(s, token(s, op, fmt.Sprint("user", i), "operator", "")))
	}
	const refresh, rounds = 3 * time.Second, 10
	began, before := time.Now(), processorTime(b)
	var running sync.WaitGroup
	tick := time.Tick(refresh / time.Duration(len(browsers)))
	for range rounds {
		report()
		for _, page := range browsers {
			<-tick
			running.Go(func() {
				if a := page.get("/ui/", "HX-Request", "true"); a.StatusCode != http.StatusOK {
					b.Error(a.Status)
				}
			})
		}
	}
	running.Wait()
	b.ReportMetric(100*(processorTime(b)-before).Seconds()/time.Since(began).Seconds(), "%core")
}
