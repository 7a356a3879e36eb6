package api

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// networks is ShareNetworkService.
type networks struct{ *core }

// CreateShareNetwork implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) CreateShareNetwork(ctx context.Context, req *tarnv1.CreateShareNetworkRequest) (*tarnv1.ShareNetwork, error) {
	who := gate.From(ctx)
	n, err := record[*tarnv1.ShareNetwork](s.change(ctx, func(*raftfsm.View) (*raftv1.Command, error) {
		return &raftv1.Command{Verb: &raftv1.Command_PutShareNetwork{PutShareNetwork: &tarnv1.ShareNetwork{
			Id: idOr(req.GetId()), Name: req.GetName(), Description: req.GetDescription(), ProjectId: who.Project,
		}}}, nil
	}))
	return redactNetwork(who, n), err
}

// GetShareNetwork implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) GetShareNetwork(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.ShareNetwork, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	n, err := gate.From(ctx).ShareNetwork(v, req.GetId())
	return redactNetwork(gate.From(ctx), n), err
}

// ListShareNetworks implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) ListShareNetworks(ctx context.Context, req *tarnv1.ListNetworksRequest) (*tarnv1.ListShareNetworksResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	all := v.ShareNetworksOfProject(who.Project)
	if req.GetAllProjects() {
		all = v.ShareNetworks()
	}
	found, next := pageOf(all, req, func(n *tarnv1.ShareNetwork) *tarnv1.ShareNetwork { return redactNetwork(who, n) })
	return &tarnv1.ListShareNetworksResponse{ShareNetworks: found, NextPageToken: next}, nil
}

// UpdateShareNetwork implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) UpdateShareNetwork(ctx context.Context, req *tarnv1.UpdateShareNetworkRequest) (*tarnv1.ShareNetwork, error) {
	return s.edit(ctx, req.GetId(), func(n *tarnv1.ShareNetwork) error {
		n.Name, n.Description = *cmp.Or(req.Name, &n.Name), *cmp.Or(req.Description, &n.Description)
		return nil
	})
}

// AddSubnet implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) AddSubnet(ctx context.Context, req *tarnv1.AddSubnetRequest) (*tarnv1.ShareNetwork, error) {
	sub := proto.CloneOf(req.GetSubnet())
	sub.Id = newID()
	return s.edit(ctx, req.GetId(), func(n *tarnv1.ShareNetwork) error {
		n.Subnets = append(n.Subnets, sub)
		return checkZone(s.State.View(), sub.GetAvailabilityZone())
	})
}

// RemoveSubnet implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) RemoveSubnet(ctx context.Context, req *tarnv1.RemoveSubnetRequest) (*tarnv1.ShareNetwork, error) {
	return s.edit(ctx, req.GetId(), func(n *tarnv1.ShareNetwork) error {
		i := slices.Index(n.GetSubnets(), raftfsm.Subnet(n, req.GetSubnetId()))
		if i < 0 {
			return gate.NotFound("subnet", req.GetSubnetId())
		}
		n.Subnets = slices.Delete(n.Subnets, i, i+1)
		return nil
	})
}

// DeleteShareNetwork implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) DeleteShareNetwork(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		n, err := gate.From(ctx).ShareNetwork(v, req.GetId())
		return &raftv1.Command{Verb: &raftv1.Command_DeleteShareNetwork{DeleteShareNetwork: &raftv1.DeleteNetwork{Id: n.GetId()}}}, err
	}))
}

// edit applies change to a copy of a share network and stores the result.
func (s *networks) edit(ctx context.Context, ref string, change func(*tarnv1.ShareNetwork) error) (*tarnv1.ShareNetwork, error) {
	who := gate.From(ctx)
	n, err := record[*tarnv1.ShareNetwork](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		old, err := who.ShareNetwork(v, ref)
		if err != nil {
			return nil, err
		}
		next := proto.CloneOf(old)
		return &raftv1.Command{Verb: &raftv1.Command_PutShareNetwork{PutShareNetwork: next}}, change(next)
	}))
	return redactNetwork(who, n), err
}

func redactNetwork(who gate.Caller, n *tarnv1.ShareNetwork) *tarnv1.ShareNetwork {
	if who.IsOperator() {
		return n
	}
	out := proto.CloneOf(n)
	for _, sub := range out.GetSubnets() {
		sub.SegmentationId, sub.Tag = 0, ""
	}
	return out
}

// checkZone returns an error unless zone is "" or has a pool.
func checkZone(v *raftfsm.View, zone string) error {
	if zone == "" {
		return nil
	}
	for h := range v.Hosts() {
		for _, p := range h.GetPools() {
			if cmp.Or(p.GetAvailabilityZone(), h.GetAvailabilityZone()) == zone {
				return nil
			}
		}
	}
	return gate.Invalid("availability_zone", "there is no zone %q: see `tarn availability-zone list`", zone)
}

// joinNetwork puts a new share into the network that the request names, or that of its snapshot.
func joinNetwork(v *raftfsm.View, who gate.Caller, share *tarnv1.Share, req *tarnv1.CreateShareRequest, parent *tarnv1.Share) error {
	ref, needed := cmp.Or(req.GetShareNetwork(), parent.GetShareNetworkId()), extraspec.Truth(share.GetExtraSpecs()[extraspec.ServersKey])
	switch {
	case !needed && req.GetShareNetwork() != "":
		return gate.Invalid("share_network", "needs a share type with %s=true", extraspec.ServersKey)
	case !needed:
		return nil
	case ref == "":
		return gate.Invalid("share_network", "is required, because the share type has %s=true: see `tarn share-network list`", extraspec.ServersKey)
	}
	n, err := who.ShareNetwork(v, ref)
	if err != nil {
		return err
	}
	share.ShareNetworkId = n.GetId()
	return checkSubnet(v, share, req.GetAvailabilityZone())
}

// checkSubnet refuses a replica in a zone, "" for any, in which its share's network has no subnet.
func checkSubnet(v *raftfsm.View, share *tarnv1.Share, zone string) error {
	n, ok := v.ShareNetwork(share.GetShareNetworkId())
	if !ok || raftfsm.SubnetIn(n, zone) != nil || zone == "" && len(n.GetSubnets()) > 0 {
		return nil
	}
	return gate.Invalid("availability_zone", "the share network has no subnet in %s; an operator can add one: tarn share-network subnet add %s --cidr CIDR --tag TAG",
		cmp.Or(zone, "any zone"), n.GetId())
}
