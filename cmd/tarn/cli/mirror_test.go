package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestShowOfAWritableShareNamesQuorumAndLocks(t *testing.T) {
	s := &tarnv1.Share{
		Mirror: &tarnv1.Mirror{Quorum: 2, Slots: []*tarnv1.MirrorSlot{
			{ReplicaId: "a", State: slotComplete}, {ReplicaId: "b", State: slotComplete}, {ReplicaId: "c", State: slotFilling},
		}},
		ServiceAddress: &tarnv1.ServiceAddress{Address: "192.0.2.9/24"},
		Fencing: &tarnv1.Fencing{OwnerReplicaId: "a", Right: &tarnv1.WriteRight{
			AvailabilityZone: "az1", WaitReason: tarnv1.WaitReason_WAIT_REASON_CATCH_UP, WaitingFor: "replica b to heal",
		}},
	}
	var shown strings.Builder
	for _, row := range mirrorRows(s, shareView.detail) {
		shown.WriteString(row.cell(s) + "\n")
	}
	for _, want := range []string{
		"when at least 2 have it", "replica c is being filled", "waits for replica b to heal",
		"assigned to replica a (zone az1)", "hold among the clients that mount the service address",
	} {
		if !strings.Contains(shown.String(), want) {
			t.Errorf("%q is missing from:\n%s", want, &shown)
		}
	}
}

func TestFillingEndsWhenAllNewReplicasServe(t *testing.T) {
	serving := &tarnv1.Replica{
		Id: "a", Status: tarnv1.Status_STATUS_AVAILABLE, ReplicaState: tarnv1.ReplicaState_REPLICA_STATE_ACTIVE,
		Observed: &tarnv1.ReplicaObservation{Writable: true, UsedBytes: 400}, ExportLocations: []*tarnv1.ExportLocation{{}},
	}
	third := &tarnv1.Replica{Id: "b", Status: tarnv1.Status_STATUS_AVAILABLE, Observed: &tarnv1.ReplicaObservation{UsedBytes: 100}}
	all := []*tarnv1.Replica{serving, third}
	if p, err := fillProgress(all, []string{"a"}); err != nil || !p.done {
		t.Errorf("a serving replica: %+v, %v", p, err)
	}
	if p, err := fillProgress(all, []string{"a", "b"}); err != nil || p.done || p.fraction != 0.25 {
		t.Errorf("a filling replica: %+v, %v", p, err)
	}
	third.Status = tarnv1.Status_STATUS_ERROR
	for _, id := range []string{"b", "gone"} {
		if _, err := fillProgress(all, []string{"a", id}); err == nil {
			t.Errorf("the wait for replica %s would never end", id)
		}
	}
}
