package api

import (
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// offerPlanner compares the offers of an off-site host with the datasets of a source.
type offerPlanner struct {
	*core
	view *raftfsm.View
	wait *durationpb.Duration
}

// plan returns nil if the host of place, which may name a pool, has no offers.
func (p offerPlanner) plan(ctx context.Context, place, sourceHostID string, q *tarnv1.OfferPlanQuestion) *tarnv1.OfferPlan {
	name, pool := hostpool.Cut(place)
	box, _ := hostByRef(p.view, name) // the scheduler reports an unknown host
	if !box.GetOffsite() {
		return nil
	}
	list := &tarnv1.Inquiry_Offers{Offers: &tarnv1.OffersQuestion{Pool: pool}}
	answer, err := p.inquire(ctx, p.view, box.GetId(), &tarnv1.Inquiry{Question: list}, p.wait)
	if q.Offers = answer.GetOffers().GetOffers(); len(q.GetOffers()) > 0 {
		answer, err = p.inquire(ctx, p.view, sourceHostID, &tarnv1.Inquiry{Question: &tarnv1.Inquiry_OfferPlan{OfferPlan: q}}, p.wait)
	}
	if err != nil {
		return &tarnv1.OfferPlan{Unknown: err.Error()}
	}
	return proto.CloneOf(answer.GetOfferPlan())
}

// planForShare is plan for a share that exists.
func (p offerPlanner) planForShare(ctx context.Context, place string, share *tarnv1.Share) *tarnv1.OfferPlan {
	source := &tarnv1.ManageQuestion{Backup: raftfsm.IsBackup(share), PoolKey: extraspec.PoolEncryption(share.GetExtraSpecs())}
	q := &tarnv1.OfferPlanQuestion{Source: source}
	for _, m := range append(p.view.MembersOf(share), share) {
		q.ReplicaIds = append(q.ReplicaIds, m.GetFencing().GetOwnerReplicaId())
	}
	active, _ := p.view.Replica(share.GetFencing().GetOwnerReplicaId())
	return p.plan(ctx, place, active.GetHostId(), q)
}

// planForDataset is plan for the dataset of a preview.
func (p offerPlanner) planForDataset(
	ctx context.Context, req *tarnv1.ManageSharePreviewRequest, share *tarnv1.Share, found *tarnv1.ManagePreview,
) *tarnv1.OfferPlan {
	source := &tarnv1.ManageQuestion{Dataset: found.GetDataset(), Backup: raftfsm.IsBackup(share), PoolKey: extraspec.PoolEncryption(share.GetExtraSpecs())}
	if tree := req.GetShare().GetTree(); tree != nil {
		source.Tree = &tarnv1.Tree{Exclude: tree.GetExclude(), Container: found.GetFinding().GetContainer()}
	}
	host, _ := hostByRef(p.view, hostpool.Host(found.GetHost())) // it has just answered
	return p.plan(ctx, req.GetOffersHost(), host.GetId(), &tarnv1.OfferPlanQuestion{Source: source})
}

// continuedOffers returns the former names of the offers from which a new replica would continue, in order.
func (s *replicas) continuedOffers(ctx context.Context, req *tarnv1.CreateReplicaRequest) []string {
	v := s.State.View()
	share, err := gate.From(ctx).Share(v, req.GetShareId())
	if err != nil {
		return nil
	}
	return slices.Sorted(maps.Values(offerPlanner{s.core, v, nil}.planForShare(ctx, req.GetOnlyHost(), share).GetContinued()))
}

// continuesOffer reports whether a new replica would continue from an offered dataset, and so needs no room for its data.
func (s *replicas) continuesOffer(ctx context.Context, req *tarnv1.CreateReplicaRequest) bool {
	return len(s.continuedOffers(ctx, req)) > 0
}

// aimAtOffer makes a request that leaves the choice of a host's pool open name that of the offer from which it would continue.
func (s *replicas) aimAtOffer(ctx context.Context, req *tarnv1.CreateReplicaRequest) {
	name, pool := hostpool.Cut(req.GetOnlyHost())
	if h, _ := hostByRef(s.State.View(), name); pool != "" || len(h.GetPools()) < 2 {
		return
	}
	if offers := s.continuedOffers(ctx, req); len(offers) > 0 {
		pool, _, _ = strings.Cut(offers[0], "/")
		req.OnlyHost = name + "#" + pool
	}
}

// previewOffers is ManageReplicaPreview for an off-site host.
func (s *replicas) previewOffers(ctx context.Context, v *raftfsm.View, req *tarnv1.ManageReplicaPreviewRequest) (*tarnv1.ManagePreview, error) {
	share, err := gate.From(ctx).Share(v, req.GetShareId())
	if err != nil {
		return nil, err
	}
	return &tarnv1.ManagePreview{Offers: offerPlanner{s.core, v, req.GetMaxWait()}.planForShare(ctx, req.GetOnlyHost(), share)}, nil
}
