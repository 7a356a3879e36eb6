package api_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestLagHistory(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, secondary := s.AddPromotableShare(op)
	history := func() *tarnv1.LagHistory {
		h, err := op.Monitoring.GetLagHistory(t.Context(), &tarnv1.GetLagHistoryRequest{ShareId: share.GetId()})
		if err != nil || len(h.GetReplicas()) != 1 || h.GetReplicas()[0].GetReplicaId() != secondary.GetId() || h.GetRpo().AsDuration() <= 0 {
			t.Fatalf("%v, %v", h, err)
		}
		return h
	}
	start := time.Now()
	api.RecordLags(s.FSM.View(), s.Soft, start)
	s.Soft.Report(&tarnv1.ReportRequest{HostId: secondary.GetHostId(), SessionId: "first", Sequence: 1, Full: true, Replicas: []*tarnv1.ReplicaReport{{
		ReplicaId: secondary.GetId(), ShareId: share.GetId(), ObservedEpoch: 1, HeadGuid: 1, Lag: durationpb.New(time.Minute),
	}}}, start)
	api.RecordLags(s.FSM.View(), s.Soft, start.Add(11*time.Second))
	h := history()
	points := h.GetReplicas()[0].GetPoints()
	if !h.GetSince().AsTime().Equal(start) || len(points) != 3 || !points[0].GetLagIsMinimum() || points[1].GetLag().AsDuration() != 70*time.Second ||
		points[2].GetLag().AsDuration() != 71*time.Second {
		t.Errorf("want a lower bound, the lag of the skipped interval, and the reported lag plus the report's age: %v", h)
	}
	s.Soft.Lead(time.Now())
	if h := history(); h.GetSince() != nil || len(h.GetReplicas()[0].GetPoints()) != 0 {
		t.Errorf("a new leader has points: %v", h)
	}
}
