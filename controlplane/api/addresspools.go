package api

import (
	"cmp"
	"context"
	"iter"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// addressPools is AddressPoolService.
type addressPools struct{ *core }

// CreateAddressPool implements tarnv1connect.AddressPoolServiceHandler.
func (s *addressPools) CreateAddressPool(ctx context.Context, req *tarnv1.AddressPool) (*tarnv1.AddressPool, error) {
	req.Id, req.Revision = idOr(req.GetId()), 0
	return s.respond(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		for _, zone := range req.GetAvailabilityZones() {
			if err := checkZone(v, zone); err != nil {
				return nil, err
			}
		}
		return &raftv1.Command{Verb: &raftv1.Command_PutAddressPool{PutAddressPool: req}}, nil
	}))
}

// UpdateAddressPool implements tarnv1connect.AddressPoolServiceHandler.
func (s *addressPools) UpdateAddressPool(ctx context.Context, req *tarnv1.AddressPool) (*tarnv1.AddressPool, error) {
	return s.respond(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		old, err := addressPool(v, cmp.Or(req.GetId(), req.GetName()))
		next := proto.CloneOf(req)
		next.Id, next.Revision = old.GetId(), cmp.Or(req.GetRevision(), old.GetRevision())
		return &raftv1.Command{Verb: &raftv1.Command_PutAddressPool{PutAddressPool: next}}, err
	}))
}

// GetAddressPool implements tarnv1connect.AddressPoolServiceHandler.
func (s *addressPools) GetAddressPool(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.AddressPool, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	return s.respond(addressPool(v, req.GetId()))
}

// ListAddressPools implements tarnv1connect.AddressPoolServiceHandler.
func (s *addressPools) ListAddressPools(ctx context.Context, req *tarnv1.ListNetworksRequest) (*tarnv1.ListAddressPoolsResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	found, next := pageOf(v.AddressPools(), req, v.ExpandAddressPool)
	return &tarnv1.ListAddressPoolsResponse{AddressPools: found, NextPageToken: next}, nil
}

// DeleteAddressPool implements tarnv1connect.AddressPoolServiceHandler.
func (s *addressPools) DeleteAddressPool(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		p, err := addressPool(v, req.GetId())
		return &raftv1.Command{Verb: &raftv1.Command_DeleteAddressPool{DeleteAddressPool: &raftv1.DeleteNetwork{Id: p.GetId()}}}, err
	}))
}

func (s *addressPools) respond(msg proto.Message, err error) (*tarnv1.AddressPool, error) {
	p, err := record[*tarnv1.AddressPool](msg, err)
	if err != nil {
		return nil, err
	}
	return s.State.View().ExpandAddressPool(p), nil
}

func addressPool(v *raftfsm.View, ref string) (*tarnv1.AddressPool, error) {
	if p, ok := v.AddressPool(ref); ok {
		return p, nil
	}
	return nil, gate.NotFound("address pool", ref)
}

type dated interface {
	GetId() string
	GetCreatedAt() *timestamppb.Timestamp
}

// pageOf returns one page of records, oldest first and each converted by show, and the next page's
// token.
func pageOf[T dated](all iter.Seq[T], req *tarnv1.ListNetworksRequest, show func(T) T) ([]T, string) {
	found, next, _ := page(all, func(T) bool { return true }, func(r T) gate.Cursor { return byTime(r.GetCreatedAt(), r.GetId()) },
		window{limit: req.GetLimit(), token: req.GetPageToken()})
	for i, r := range found {
		found[i] = show(r)
	}
	return found, next
}
