package api_test

import (
	"runtime"
	"testing"
	"time"

	"github.com/google/uuid"

	tarnv1 "tarn/proto/tarn/v1"
)

// TestOneAnswerIsNotAsLargeAsTheCluster: nobody gets a copy of what was heard of all replicas.
func TestOneAnswerIsNotAsLargeAsTheCluster(t *testing.T) {
	// Not parallel: it measures the allocations of the whole process.
	s := newServer(t)
	op := s.Operator()
	hosts := []string{s.AddHost("one", "az1"), s.AddHost("two", "az2"), s.AddHost("three", "az3")}
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	const replicas = 60_000
	report := &tarnv1.ReportRequest{HostId: hosts[0], SessionId: "first", Sequence: 1, Full: true}
	for range replicas {
		report.Replicas = append(report.Replicas, &tarnv1.ReplicaReport{ReplicaId: uuid.NewString()})
	}
	s.Soft.Report(report, time.Now())
	for _, id := range hosts {
		if _, err := op.Hosts.DrainHost(t.Context(), &tarnv1.DisableHostRequest{Id: id, Reason: "moving"}); err != nil {
			t.Fatal(err)
		}
	}
	allocated := func(look func() error) uint64 {
		t.Helper()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if err := look(); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	const one = replicas * 24 // bytes: an id and a pointer each
	if got := allocated(func() error { s.Soft.Snapshot(time.Now(), nil); return nil }); got > one/10 {
		t.Errorf("a snapshot allocates %d bytes, one copy of what was heard is %d", got, one)
	}
	if got := allocated(func() error {
		for range 20 {
			if err := second(op.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()})); err != nil {
				return err
			}
		}
		return nil
	}); got > one {
		t.Errorf("20 looks at a share allocate %d bytes, one copy of what was heard is %d", got, one)
	}
	if got := allocated(func() error { return second(op.Hosts.ListHosts(t.Context(), &tarnv1.ListHostsRequest{})) }); got > one {
		t.Errorf("a list of %d hosts allocates %d bytes, one copy of what was heard is %d", len(hosts), got, one)
	}
}
