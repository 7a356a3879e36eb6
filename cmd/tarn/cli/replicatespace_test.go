package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestPlanNamesTheReservationsOfBothPools(t *testing.T) {
	thick := &tarnv1.Reservations{UnusedBytes: 7 << 30, Largest: []*tarnv1.Reservation{{Dataset: "pond/my vm", Descendants: true, UnusedBytes: 7 << 30}}}
	var out strings.Builder
	printSpacePlan(&out, &tarnv1.ReplicatePlan{
		Preview:     &tarnv1.ManagePreview{Finding: &tarnv1.ManageFinding{SnapshotNeed: &tarnv1.SnapshotNeed{Dataset: "tank/db"}}},
		TightSource: &tarnv1.TightPool{Host: "s1", Pool: "tank", FreeBytes: 30 << 20, NeededBytes: 60 << 20},
		TightCopy:   &tarnv1.TightPool{Host: "s2", Pool: "pond", FreeBytes: 2 << 30, NeededBytes: 3 << 30, Reservations: thick},
	})
	for _, want := range []string{
		"need 60.0 MiB besides the refreservation, and s1#tank has 30.0 MiB free", "`zfs set refreservation=none tank/db` on s1",
		"needs up to 3.0 GiB, and s2#pond has 2.0 GiB free", "`zfs set reservation=none 'pond/my vm'` on s2",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &out)
		}
	}
}
