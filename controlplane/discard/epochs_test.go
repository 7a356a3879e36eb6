package discard

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestResumedEpoch(t *testing.T) {
	at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
	first := &tarnv1.LineageEntry{Epoch: 1, OwnerReplicaId: "a", At: at(10)}
	moved := &tarnv1.LineageEntry{Epoch: 2, OwnerReplicaId: "b", BaseGuid: 7, At: at(20)}
	back := &tarnv1.LineageEntry{Epoch: 3, OwnerReplicaId: "a", At: at(25)}
	for name, c := range map[string]struct {
		surviving []*tarnv1.LineageEntry
		takeover  int64
		want      *tarnv1.LineageEntry
	}{
		"they took over after the promotion": {
			[]*tarnv1.LineageEntry{first, moved}, 30, &tarnv1.LineageEntry{Epoch: 1, OwnerReplicaId: "a", BaseGuid: 7, At: at(20)},
		},
		"they took over before it":   {[]*tarnv1.LineageEntry{first, moved}, 15, nil},
		"their owner was never left": {[]*tarnv1.LineageEntry{first}, 30, nil},
		"another owner came earlier": {
			[]*tarnv1.LineageEntry{{OwnerReplicaId: "c", At: at(5)}, first, moved}, 15, nil,
		},
		"their owner went on after a cancellation": {
			[]*tarnv1.LineageEntry{first, {Epoch: 2, OwnerReplicaId: "a", At: at(12)}, {Epoch: 3, OwnerReplicaId: "b", At: at(20)}}, 15, nil,
		},
		"this log has had no later epoch": {[]*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: "b", At: at(10)}}, 30, nil},
		"their owner is the one again":    {[]*tarnv1.LineageEntry{first, moved, back}, 30, nil},
	} {
		f := &tarnv1.Fencing{Lineage: c.surviving, OwnerReplicaId: c.surviving[len(c.surviving)-1].GetOwnerReplicaId()}
		got := append(resumedEpoch(f, []*tarnv1.LineageEntry{first}, &tarnv1.DiscardedLog{TakenOverAt: at(c.takeover)}), nil)
		if !proto.Equal(got[0], c.want) {
			t.Errorf("%s: %v is lost, want %v", name, got[0], c.want)
		}
	}
}

func TestVoidRevertsAloneLoseNothing(t *testing.T) {
	f := &tarnv1.Fencing{OwnerReplicaId: "a"}
	revert, promotion := &tarnv1.LineageEntry{OwnerReplicaId: "b", Reverted: true}, &tarnv1.LineageEntry{OwnerReplicaId: "b"}
	if lost := lostEpochs(f, []*tarnv1.LineageEntry{revert}); len(lost) != 0 {
		t.Errorf("a revert loses %v", lost)
	}
	if lost := lostEpochs(f, []*tarnv1.LineageEntry{promotion, revert}); len(lost) != 2 {
		t.Errorf("a promotion and a revert lose %v", lost)
	}
}
