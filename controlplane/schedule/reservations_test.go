package schedule

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestReservationServesOnlyTheDatasetsBelowIt(t *testing.T) {
	inv := inventory(host("a", "z1", "d"))
	inv.SetReport(PoolRef{HostID: "a", Pool: "p0"}, &tarnv1.PoolReport{TotalCapacityGib: 1000, Reservations: &tarnv1.Reservations{
		UnusedBytes: 900 << 30, Largest: []*tarnv1.Reservation{
			{Dataset: "p0/vm", UnusedBytes: 800 << 30}, {Dataset: "p0/backup", Descendants: true, UnusedBytes: 100 << 30},
		},
	}})
	if _, err := Place(&Request{SizeGiB: 50, Dataset: "p0/backup/db"}, inv); err != nil {
		t.Error(err)
	}
	for _, dataset := range []string{"", "p0/backups", "p0/vm/db"} {
		_, err := Place(&Request{SizeGiB: 50, Dataset: dataset}, inv)
		if err == nil || !strings.Contains(err.Error(), "keep 900.0 GiB empty, of which `zfs set refreservation=none p0/vm` on a frees 800.0 GiB") {
			t.Errorf("%q: %v", dataset, err)
		}
	}
}
