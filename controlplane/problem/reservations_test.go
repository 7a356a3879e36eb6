package problem

import (
	"strings"
	"testing"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestReservedPoolIsNotToldToGrow(t *testing.T) {
	report := &tarnv1.PoolReport{
		Name: "tank", TotalCapacityGib: 8, Shortages: []*tarnv1.SpaceShortage{{SnapshotBytes: 1 << 20}},
		Reservations: &tarnv1.Reservations{UnusedBytes: 7 << 30, Largest: []*tarnv1.Reservation{{Dataset: "tank/vm", UnusedBytes: 7 << 30}}},
	}
	found, status := &tally{}, &tarnv1.ClusterStatus{}
	found.checkPool(&tarnv1.Host{Name: "s1"}, &tarnv1.Pool{Name: "tank"}, &observe.HostSeen{Pools: map[string]*tarnv1.PoolReport{"tank": report}})
	if found.problems.Fill(status); len(status.GetProblemDetails()) != 2 {
		t.Fatal(status)
	}
	for _, p := range status.GetProblemDetails() {
		if !strings.Contains(p.GetText(), "`zfs set refreservation=none tank/vm` on s1") || strings.Contains(p.GetText(), "Add space") {
			t.Error(p.GetText())
		}
	}
}
