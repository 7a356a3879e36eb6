package observe

import (
	"fmt"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestTurnsAdmitTenThousandReplicasASecond(t *testing.T) {
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	now, inSecond := time.Unix(1e9, 0), map[time.Duration]int{}
	for i := range 3000 {
		inSecond[s.Turn(fmt.Sprint(i), 100, now).Truncate(time.Second)]++
	}
	for second, n := range inSecond {
		if n != 100 {
			t.Errorf("%d hosts have their turn after %s", n, second)
		}
	}
	if wait := s.Turn("700", 100, now.Add(5*time.Second)); wait != 2*time.Second {
		t.Errorf("a host that asks again waits for %s, and has lost its turn", wait)
	}
	if wait := s.Turn("700", 100, now.Add(time.Minute)); wait != 0 {
		t.Errorf("a single host waits for %s", wait)
	}
}

func TestPatienceGrowsWithTheQueue(t *testing.T) {
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	start := time.Unix(1e9, 0)
	s.Lead(start)
	s.Turn("others", 1_000_000, start)
	for i := range 22 {
		now := start.Add(time.Duration(i) * DefaultReportInterval)
		s.Report(&tarnv1.ReportRequest{HostId: "last", Sequence: uint64(i + 1), RestUnchanged: true}, now)
		s.Turn("last", 1, now)
		if seen := s.Snapshot(now, nil); seen.Late("last") || !seen.Hosts["last"].AwaitsTurn(now, DefaultTTL) {
			t.Fatalf("after %s it is no longer waited for, and its turn is after 100 s", now.Sub(start))
		}
	}
}

func TestHostAwaitsItsTurnForABoundedTime(t *testing.T) {
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{true, true, true, true, false} {
		now := time.Unix(1e9, 0).Add(time.Duration(i) * DefaultTTL)
		s.Report(&tarnv1.ReportRequest{HostId: "waits", Sequence: uint64(i + 1), RestUnchanged: true}, now)
		s.Report(&tarnv1.ReportRequest{HostId: "known", Sequence: uint64(i + 1), Full: i == 0, RestUnchanged: i > 0}, now)
		if hosts := s.Snapshot(now, nil).Hosts; hosts["waits"].AwaitsTurn(now, DefaultTTL) != want || hosts["known"].AwaitsTurn(now, DefaultTTL) {
			t.Errorf("after report %d: %+v, %+v", i+1, hosts["waits"], hosts["known"])
		}
	}
}
