package scale

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

var (
	binary    = flag.String("tarn", "../../bin/tarn", "the program that the nodes run")
	hosts     = flag.Int("hosts", 1000, "number of hosts")
	replicas  = flag.Int("replicas", 20_000, "number of replicas, two for each share")
	deaths    = flag.Bool("deaths", true, "let one zone of three die at the end")
	maxShares = flag.Int("max-shares", 2000, "metrics.max_shares of the nodes; 0 leaves it out")
	stretch   = flag.Int("stretch", 1, "factor for the times of leases and reports, to fit a larger cluster on few cores")
	rest      = flag.Duration("rest", time.Minute, "how long the cluster is watched at rest")
	patience  = flag.Duration("patience", 20*time.Minute, "time limit of each step")
	profiles  = flag.String("profiles", "", "directory for processor and heap profiles of the nodes in each step")
)

// BenchmarkFleet fills a cluster, and measures it at rest, in a change of leader, and while hosts die.
func BenchmarkFleet(b *testing.B) {
	f := newFleet(b)
	f.step("hosts", func() { f.addHosts(*hosts) })
	f.addShares(*replicas / 2)
	pause(b.Context(), 20*time.Second, nil) // until all hosts have polled
	f.step("rest", func() { f.load("") })
	f.step("ask", f.ask)
	f.step("scrape", f.scrape)
	f.writing.Store(true)
	f.step("writes", func() { f.load("written-") })
	f.step("election", f.replaceLeader)
	if *deaths {
		f.step("deaths", f.loseZone)
	}
	b.ReportMetric(0, "ns/op")
}

// step runs one part of the benchmark, and prints its figures at once.
func (f *fleet) step(name string, do func()) {
	fmt.Println(name)
	f.profile(name, f.nodes)
	begun := time.Now()
	lapses, reserve := f.watchLeases(do)
	fmt.Printf("  took %.1f s; %d renewals were late, and the closest had %.1f s left\n", time.Since(begun).Seconds(), lapses, reserve.Seconds())
	f.b.ReportMetric(float64(lapses), name+"-late-leases")
}

// profile saves the heap and the next half minute of the nodes that run, if -profiles asks for that.
func (c cluster) profile(step string, nodes []dev.Node) {
	if *profiles == "" {
		return
	}
	for _, n := range nodes {
		for _, kind := range []string{"profile", "heap"} {
			go func() {
				if resp, err := http.Get("http://" + n.Admin() + "/debug/pprof/" + kind); err == nil {
					defer resp.Body.Close()
					data, _ := io.ReadAll(resp.Body) // a node that is killed leaves none
					_ = os.WriteFile(filepath.Join(*profiles, step+"-"+n.Name+"."+kind), data, 0o600)
				}
			}()
		}
	}
}

// load reports the cost of a time without requests.
func (f *fleet) load(prefix string) {
	leader, follower := f.leader()
	index, begun := f.status().GetAppliedIndex(), time.Now()
	led, _ := f.usage(leader)
	followed, _ := f.usage(follower)
	pause(f.b.Context(), *rest, nil)
	leads, memory := f.usage(leader)
	follows, _ := f.usage(follower)
	took := time.Since(begun)
	f.report(float64(f.status().GetAppliedIndex()-index)/took.Minutes(), prefix+"entries/min")
	f.report((leads-led).Seconds()/took.Seconds(), prefix+"leader-cores")
	f.report((follows-followed).Seconds()/took.Seconds(), prefix+"follower-cores")
	f.report(memory, prefix+"leader-MiB")
}

// ask times the status, and the first load of the overview page from the leader.
func (f *fleet) ask() {
	leader, _ := f.leader()
	begun := time.Now()
	f.status()
	f.report(time.Since(begun).Seconds(), "status-s")

	user, err := f.api.Operator.CreateUser(f.b.Context(), &tarnv1.CreateUserRequest{Name: "watcher", Role: "operator"})
	f.must(err)
	conf := f.trust.ClientConfig(identity.RoleControl)
	conf.GetClientCertificate = nil
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: conf}}
	defer browser.CloseIdleConnections()
	browser.Jar, _ = cookiejar.New(nil) // it never fails
	begun = time.Now()
	resp, err := browser.PostForm("https://"+leader.Address()+"/ui/login", url.Values{"token": {user.GetToken()}})
	f.must(err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if f.must(err); !strings.Contains(string(page), fmt.Sprint("of ", *replicas/2)) {
		f.b.Errorf("the overview does not count all shares: %s: %.3000s", resp.Status, page)
	}
	f.report(time.Since(begun).Seconds(), "overview-s")
}

// scrape times the leader's metrics, which it requests as Prometheus does: compressed, and in the format OpenMetrics.
func (f *fleet) scrape() {
	leader, _ := f.leader()
	req, err := http.NewRequestWithContext(f.b.Context(), http.MethodGet, "http://"+leader.Admin()+"/metrics", nil)
	f.must(err)
	req.Header.Set("Accept", "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5")
	begun := time.Now()
	resp, err := http.DefaultClient.Do(req)
	f.must(err)
	defer resp.Body.Close()
	series, lines := 0, bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if !bytes.HasPrefix(lines.Bytes(), []byte("#")) {
			series++
		}
	}
	if resp.StatusCode != http.StatusOK || lines.Err() != nil {
		f.b.Errorf("the scrape failed: %s, %v", resp.Status, lines.Err())
	}
	f.report(time.Since(begun).Seconds(), "scrape-s")
	f.report(float64(series), "series")
}

// replaceLeader kills the leader, and starts it again when the hosts have had the time to find the next.
func (f *fleet) replaceLeader() {
	leader, _ := f.leader()
	f.must(f.Kill(f.b.Context(), leader.Name))
	pause(f.b.Context(), 2*leaseWait(), nil)
	f.must(f.Start(leader.Name))
	f.await("the former leader has caught up", func(s *tarnv1.ClusterStatus) bool {
		return len(s.GetProblemDetails()) == 0 && int(s.GetHostsUp()) == *hosts
	})
}

// loseZone stops the hosts of one zone, and waits until other hosts have the leases of all their shares.
func (f *fleet) loseZone() {
	dead := map[*host]bool{}
	for i := 0; i < len(f.hosts); i += zones {
		dead[f.hosts[i]] = true
		f.hosts[i].stop()
	}
	begun := time.Now()
	f.report(float64(f.servedBy(dead)), "lost-shares")
	for f.servedBy(dead) > 0 && pause(f.b.Context(), 250*time.Millisecond, nil) {
		if time.Since(begun) > *patience {
			f.b.Fatalf("%d shares have not failed over; the status is %.2000v", f.servedBy(dead), f.status())
		}
	}
	f.report(time.Since(begun).Seconds(), "failover-s")
}
