package api_test

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestHeirOfAReplicaInheritsItsPolicy(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, ctx := s.Operator(), t.Context()
	s.AddHost("one", "az1")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs").GetId()
	s.AddHost("old", "az2")
	s.AddHost("next", "az3")
	old, err := op.Replicas.CreateReplica(ctx, &tarnv1.CreateReplicaRequest{ShareId: share, OnlyHost: "old", Keep: "5y:1d"})
	if err != nil {
		t.Fatal(err)
	}
	heir, err := op.Replicas.CreateReplica(ctx, &tarnv1.CreateReplicaRequest{ShareId: share, OnlyHost: "next", Replaces: old.GetId()})
	if heir.GetKeep() != "5y:1d" {
		t.Errorf("it keeps %q, %v", heir.GetKeep(), err)
	}
}
