package workflow

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// reservedHost returns a host whose pool has 20 MiB free beside one reservation.
func reservedHost(name, dataset string, descendants bool) *tarnv1.Host {
	all := &tarnv1.Reservations{UnusedBytes: 7 * gib, Largest: []*tarnv1.Reservation{{Dataset: dataset, Descendants: descendants, UnusedBytes: 7 * gib}}}
	return &tarnv1.Host{Name: name, Pools: []*tarnv1.Pool{{Name: "tank", TotalCapacityGib: 8, FreeCapacityGib: 20.0 / 1024, Reservations: all}}}
}

func TestReservedTargetIsRefusedUnlessTheCopyMayUseTheSpace(t *testing.T) {
	found := &tarnv1.ManageFinding{SizeGib: 1, UsedBytes: 60 << 20}
	r := &replication{req: &tarnv1.ReplicateDatasetRequest{Dataset: "tank/db"}, to: reservedHost("s2", "tank/vm", false), pool: "tank", inPlace: true}
	if err := r.checkRoom(found); err == nil || !strings.Contains(err.Error(), "has 20.0 MiB free") {
		t.Error(err)
	}
	r.req.Copy = "tank/db"
	if err := r.checkRoom(found); err != nil {
		t.Errorf("an existing copy: %v", err)
	}
	r.to, r.req.Copy, r.req.Into = reservedHost("s2", "tank/backup", true), "", "tank/backup/db"
	if err := r.checkRoom(found); err != nil {
		t.Errorf("below the reservation: %v", err)
	}
}

func TestPlanNamesTightPools(t *testing.T) {
	found := &tarnv1.ManageFinding{UsedBytes: 10 * gib, ReservedBytes: 7 * gib, SnapshotNeed: &tarnv1.SnapshotNeed{Bytes: 60 << 20, Dataset: "tank/db"}}
	for free, needed := range map[float64]int64{2: 3 * gib, 4: 0} {
		to := &tarnv1.Host{Name: "s2", Pools: []*tarnv1.Pool{{Name: "tank", TotalCapacityGib: 8, FreeCapacityGib: free}}}
		r := &replication{req: &tarnv1.ReplicateDatasetRequest{Dataset: "tank/db"}, from: reservedHost("s1", "tank/db", false), to: to, pool: "tank"}
		plan := &tarnv1.ReplicatePlan{Preview: &tarnv1.ManagePreview{Finding: found}}
		r.planSpace(plan)
		if plan.GetTightSource().GetNeededBytes() != 60<<20 || plan.GetTightCopy().GetNeededBytes() != needed || (plan.GetTightCopy() == nil) != (needed == 0) {
			t.Errorf("%v GiB free: %v", free, plan)
		}
	}
}
