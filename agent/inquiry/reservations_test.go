package inquiry

import (
	"testing"

	"tarn/zfs"
)

func TestReservationsOfATree(t *testing.T) {
	members := []zfs.Dataset{
		{Name: "p/t", Reservation: 9000, Used: 2000, Written: 500},
		{Name: "p/t/db", RefReservation: 1000, UnusedRefReservation: 940, Used: 1000, Written: 60},
		{Name: "p/t/log", RefReservation: 10, Reservation: 300, Used: 100, Written: 100},
	}
	if n, need := reservedBytes("p/t", members), snapshotNeed(members); n != 1140 || need.GetBytes() != 70 || need.GetDataset() != "p/t/db" {
		t.Errorf("%d bytes are reserved, and snapshots need %v", n, need)
	}
}
