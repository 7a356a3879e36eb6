package api_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// report has a host say what it has of a share, as of so long ago.
func (s *server) report(replica *tarnv1.Replica, ago time.Duration) {
	now := time.Now()
	s.Soft.Report(&tarnv1.ReportRequest{HostId: replica.GetHostId(), SessionId: "first", Sequence: uint64(now.UnixNano()), Full: true, Replicas: []*tarnv1.ReplicaReport{{
		ReplicaId: replica.GetId(), ShareId: replica.GetShareId(), Ready: true, HeadGuid: 7, ObservedEpoch: 1,
	}}}, now.Add(-ago))
}

// TestPlannedPromotionWithoutItsOwner is refused before anything is prepared. Operators
// read which host it is, and everybody what works instead.
func TestPlannedPromotionWithoutItsOwner(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, target := s.AddPromotableShare(op)
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	ownerHost, _ := s.FSM.View().Host(owner.GetHostId())
	hour := time.Now().Add(-time.Hour)
	s.Soft.Lead(hour)
	s.Leases.Lead(hour)
	reported := time.Now()
	s.report(owner, 8*time.Second)
	s.report(target, 0)
	for name, who := range map[string]*client.Client{"operator": op, "member": s.Member("default")} {
		for _, atOnce := range []bool{false, true} {
			_, err := who.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId(), AtOnce: atOnce})
			wantCode(t, err, connect.CodeFailedPrecondition)
			detail, ok := client.Detail[*tarnv1.OwnerSilent](err)
			named := strings.Contains(err.Error(), "host "+ownerHost.GetName()+",") && detail.GetHost() == ownerHost.GetName()
			silent := detail.GetSilentFor().AsDuration()
			if !ok || named != (name == "operator") || silent < 8*time.Second || silent > 8*time.Second+time.Since(reported) {
				t.Errorf("%s: %v, detail %v", name, err, detail)
			}
			if !strings.Contains(err.Error(), "tarn promote "+target.GetId()+" --force --reason WHY") {
				t.Errorf("%s is not told what works: %v", name, err)
			}
		}
	}
	if f := s.Fencing(share); f.GetPreparing() != nil || f.GetTargetReplicaId() != "" {
		t.Errorf("it began: %v", f)
	}
	lost, err := op.Hosts.PreviewFailover(t.Context(), &tarnv1.PreviewFailoverRequest{Id: ownerHost.GetName()})
	if err != nil || !lost.GetSilent() || len(lost.GetShares()) != 1 || lost.GetShares()[0].GetReplicaId() != target.GetId() || lost.GetShares()[0].GetObstacle() != "" {
		t.Errorf("the preview is %v, %v", lost, err)
	}
	s.report(owner, 0)
	if _, err := op.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId()}); err != nil {
		t.Errorf("its host is back: %v", err)
	}
}

// BenchmarkPreviewFailover: a host with 2,000 shares.
func BenchmarkPreviewFailover(b *testing.B) {
	s := newServer(b)
	op := s.Operator()
	lost := s.AddHost("one", "az1")
	kind := s.AddShareType(op, "gold")
	if _, err := op.Quotas.UpdateQuota(b.Context(), &tarnv1.QuotaLimits{ProjectId: "default", Limits: map[string]int64{
		"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1,
	}}); err != nil {
		b.Fatal(err)
	}
	for range 2000 {
		s.AddShare(op, kind, "docs")
	}
	s.AddHost("two", "az2")
	for sh := range s.FSM.View().Shares() {
		if _, err := op.Replicas.CreateReplica(context.Background(), &tarnv1.CreateReplicaRequest{ShareId: sh.GetId()}); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		if out, err := op.Hosts.PreviewFailover(context.Background(), &tarnv1.PreviewFailoverRequest{Id: lost}); err != nil || len(out.GetShares()) != 2000 {
			b.Fatal(len(out.GetShares()), err)
		}
	}
}
