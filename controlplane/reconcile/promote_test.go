package reconcile

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestOnlyTheDemotionOfThisEpochAndOperationCounts(t *testing.T) {
	f := &tarnv1.Fencing{OpId: "op", Epoch: 2}
	for ack, want := range map[*tarnv1.DemoteAck]bool{{OpId: "op", Epoch: 2}: true, {OpId: "op", Epoch: 1}: false, {OpId: "other", Epoch: 2}: false} {
		if acknowledges(ack, f) != want {
			t.Errorf("%v counts: %t", ack, !want)
		}
	}
}
