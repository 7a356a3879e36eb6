package web_test

import (
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api/apitest"
	tarnv1 "tarn/proto/tarn/v1"
)

// fleet starts a node with 1,000 shares, each with a copy, on 20 hosts. report makes all hosts report.
func fleet(b *testing.B) (s *apitest.Server, report func()) {
	s = apitest.New(b)
	op := s.Operator()
	reports := map[string]*tarnv1.ReportRequest{}
	for i := range 20 {
		id := s.AddHost(fmt.Sprint("host", i), fmt.Sprint("az", i%2))
		reports[id] = &tarnv1.ReportRequest{HostId: id, SessionId: "first", Full: true}
	}
	unlimited := map[string]int64{"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1}
	if _, err := op.Quotas.UpdateQuota(b.Context(), &tarnv1.QuotaLimits{ProjectId: "default", Limits: unlimited}); err != nil {
		b.Fatal(err)
	}
	kind := s.AddShareType(op, "gold")
	for i := range 1000 {
		share := s.AddShare(op, kind, fmt.Sprint("share", i))
		replica, err := op.Replicas.CreateReplica(b.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
		if err != nil {
			b.Fatal(err)
		}
		s.MakeAvailable(share.GetId())
		s.MarkInSync(replica.GetId())
		for _, r := range s.FSM.View().ReplicasOfShare(share.GetId()) {
			seen := &tarnv1.ReplicaReport{ReplicaId: r.GetId(), ShareId: share.GetId(), ObservedEpoch: 1, Ready: true, ObservedRole: tarnv1.Role_ROLE_ACTIVE, Writable: true, Mountpoint: "/tank/" + r.GetId()}
			if r.GetId() == replica.GetId() {
				seen.ObservedRole, seen.Writable, seen.Lag = tarnv1.Role_ROLE_SECONDARY, false, durationpb.New(time.Second)
			}
			reports[r.GetHostId()].Replicas = append(reports[r.GetHostId()].Replicas, seen)
		}
	}
	return s, func() {
		for _, r := range reports {
			r.Sequence++
			s.Soft.Report(r, time.Now())
		}
	}
}

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkOverview loads the overview of 1,000 shares over TLS, each time after its facts have expired.
func BenchmarkOverview(b *testing.B) {
	s, report := fleet(b)
	operator := loggedIn(s, token(s, s.Operator(), "olga", "operator", ""))
	const loads = 5
	var took, used time.Duration
	size := 0
	for range loads {
		<-time.After(7 * time.Second)
		report()
		began, before := time.Now(), processorTime(b)
		size = len(operator.get("/ui/").expect(b, http.StatusOK, "of 1000").text)
		took, used = took+time.Since(began), used+processorTime(b)-before
	}
	b.ReportMetric(took.Seconds()*1000/loads, "ms/page")
	b.ReportMetric(used.Seconds()*1000/loads, "cpu-ms/page")
	b.ReportMetric(float64(size)/1000, "kB/page")
}

// BenchmarkOpenPages lets 50 operators keep the overview of 1,000 shares open for 30 s. The figure
// includes their HTTP clients, which run in the same process.
func BenchmarkOpenPages(b *testing.B) {
	s, report := fleet(b)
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
