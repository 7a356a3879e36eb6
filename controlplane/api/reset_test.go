package api_test

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestResetDestroysNothing: hosts destroy a replica whose status is error_deleting, and a share whose
// owner they destroyed goes away as a whole. So they never get a status that was set by hand.
func TestResetDestroysNothing(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	to := tarnv1.Status_STATUS_ERROR_DELETING
	if got, err := op.Shares.ResetShareStatus(t.Context(), &tarnv1.ResetStatusRequest{Id: share.GetId(), Status: to}); err != nil || got.GetStatus() != to {
		t.Fatalf("the share is %s: %v", got.GetStatus(), err)
	}
	for _, replica := range s.FSM.View().ReplicasOfShare(share.GetId()) {
		if got, err := op.Replicas.ResetReplicaStatus(t.Context(), &tarnv1.ResetStatusRequest{Id: replica.GetId(), Status: to}); err != nil || got.GetStatus() != to {
			t.Fatalf("the replica is %s: %v", got.GetStatus(), err)
		}
		if stored, _ := s.FSM.View().Replica(replica.GetId()); stored.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			t.Errorf("its host would be told %s", stored.GetStatus())
		}
	}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{Id: r.GetId()}}})
	for range 2 {
		if _, err := op.Replicas.ResetReplicaStatus(t.Context(), &tarnv1.ResetStatusRequest{Id: r.GetId(), Status: to}); err != nil {
			t.Errorf("a deletion that hangs: %v", err)
		}
	}
}
