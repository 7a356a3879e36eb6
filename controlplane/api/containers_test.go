package api_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestRevertIsRefusedBesideAContainer(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, member := s.Operator(), s.Member("blue")
	host, agent := s.storage("one", "az1")
	share := s.AddShare(member, s.AddShareType(op, "gold"), "docs")
	s.MakeAvailable(share.GetId())
	mounted := &tarnv1.ReplicaReport{ReplicaId: s.FSM.View().ReplicasOfShare(share.GetId())[0].GetId(), ShareId: share.GetId(), Mountpoint: "/tank/x"}
	if _, err := agent.Report(t.Context(), &tarnv1.ReportRequest{HostId: host, SessionId: "first", Sequence: 1, Full: true, Replicas: []*tarnv1.ReplicaReport{mounted}}); err != nil {
		t.Fatal(err)
	}
	var failing atomic.Bool
	s.reporting(host, agent, func(*tarnv1.Inquiry) *tarnv1.InquiryAnswer {
		if failing.Load() {
			return &tarnv1.InquiryAnswer{Error: "the helper does not answer"}
		}
		return &tarnv1.InquiryAnswer{Answer: &tarnv1.InquiryAnswer_Containers{Containers: &tarnv1.ContainersAnswer{Unbound: []string{"box.service"}}}}
	}, mounted)

	revert := &tarnv1.RevertShareRequest{Id: share.GetId(), SnapshotId: uuid.NewString()}
	if _, err := op.Shares.RevertShare(t.Context(), revert); err == nil || !strings.Contains(err.Error(), "on one, by box.service") {
		t.Errorf("an operator gets %v", err)
	}
	if _, err := member.Shares.RevertShare(t.Context(), revert); err == nil || !strings.Contains(err.Error(), "containers") || strings.Contains(err.Error(), "box") {
		t.Errorf("a member gets %v", err)
	}
	failing.Store(true)
	if _, err := op.Shares.RevertShare(t.Context(), revert); err == nil || strings.Contains(err.Error(), "containers") {
		t.Errorf("a host that cannot tell causes %v, and not the error about the snapshot", err)
	}
}

func TestDeletionInPlaceIsRefusedBesideAContainer(t *testing.T) {
	t.Parallel()
	p := newPairInPlace(t)
	p.unbound.Store(&[]string{"box.service"})
	op, ctx := p.Operator(), t.Context()
	if _, err := op.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: p.copyID}); err == nil || !strings.Contains(err.Error(), "box.service") {
		t.Errorf("a deletion gets %v", err)
	}
	if _, err := op.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: p.copyID, Force: true}); err != nil {
		t.Errorf("a forced deletion gets %v", err)
	}
	if _, err := op.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: p.shareID}); err != nil {
		t.Errorf("the deletion of the share, whose dataset stays mounted, gets %v", err)
	}
}
