package api_test

import (
	"strings"
	"sync/atomic"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// pairInPlace is a share in place with a copy, whose hosts report data and answer questions.
type pairInPlace struct {
	*server
	shareID, copyID string
	unbound         atomic.Pointer[[]string]
	// destroyed means that the hosts find no snapshot, although they still report one.
	destroyed atomic.Bool
}

func newPairInPlace(t *testing.T) *pairInPlace {
	p := &pairInPlace{server: newServer(t)}
	p.unbound.Store(new([]string))
	op, ctx, agents := p.Operator(), t.Context(), map[string]tarnv1connect.AgentServiceClient{}
	for name, zone := range map[string]string{"one": "az1", "two": "az2"} {
		host, agent := p.storage(name, zone)
		agents[host] = agent
	}
	p.AddShareType(op, "gold")
	share, err := op.Shares.ManageShare(ctx, &tarnv1.ManageShareRequest{
		Dataset: "tank/x", Host: "one", ShareType: "gold", InPlace: true, Path: "/tank/x", SizeGib: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	p.MakeAvailable(share.GetId())
	r, err := op.Replicas.CreateReplica(ctx, &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	p.MakeAvailable(share.GetId())
	p.shareID, p.copyID = share.GetId(), r.GetId()
	for _, r := range p.FSM.View().ReplicasOfShare(share.GetId()) {
		said := []*tarnv1.ReplicaReport{{ReplicaId: r.GetId(), ShareId: share.GetId(), Mountpoint: "/tank/x", HeadGuid: 1}}
		first := &tarnv1.ReportRequest{HostId: r.GetHostId(), SessionId: "first", Sequence: 1, Full: true, Replicas: said}
		if _, err := agents[r.GetHostId()].Report(ctx, first); err != nil {
			t.Fatal(err)
		}
		p.reporting(r.GetHostId(), agents[r.GetHostId()], p.answer, said...)
	}
	return p
}

func (p *pairInPlace) answer(i *tarnv1.Inquiry) *tarnv1.InquiryAnswer {
	if i.GetContainers() != nil {
		return &tarnv1.InquiryAnswer{Answer: &tarnv1.InquiryAnswer_Containers{Containers: &tarnv1.ContainersAnswer{Unbound: *p.unbound.Load()}}}
	}
	lists := map[string]*tarnv1.SnapshotList{}
	for _, id := range i.GetSnapshots().GetReplicaIds() {
		if !p.destroyed.Load() {
			lists[id] = &tarnv1.SnapshotList{Snapshots: []*tarnv1.ListedSnapshot{{Guid: 1}}}
		}
	}
	return &tarnv1.InquiryAnswer{Answer: &tarnv1.InquiryAnswer_Snapshots{Snapshots: &tarnv1.SnapshotsAnswer{Lists: lists}}}
}

func TestCopyStaysIfItsSourceHasJustBeenDestroyed(t *testing.T) {
	t.Parallel()
	p := newPairInPlace(t)
	op, req := p.Operator(), &tarnv1.DeleteReplicaRequest{Id: p.copyID}
	p.destroyed.Store(true)
	if _, err := op.Replicas.DeleteReplica(t.Context(), req); err == nil || !strings.Contains(err.Error(), p.copyID+" --force") {
		t.Errorf("the deletion of the last data gets %v", err)
	}
	p.destroyed.Store(false)
	if _, err := op.Replicas.DeleteReplica(t.Context(), req); err != nil {
		t.Errorf("the deletion of a mere copy gets %v", err)
	}
}
