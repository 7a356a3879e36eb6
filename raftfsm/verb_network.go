package raftfsm

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	maxNetworksOfProject = 100
	maxSubnets           = 64
)

// ShareNetwork returns the share network with the id.
func (s *state) ShareNetwork(id string) (*tarnv1.ShareNetwork, bool) {
	return s.networks.get(&tarnv1.ShareNetwork{Id: id})
}

// ShareNetworks yields every share network.
func (v *View) ShareNetworks() iter.Seq[*tarnv1.ShareNetwork] { return v.networks.all() }

// ShareNetworksOfProject yields the project's share networks.
func (s *state) ShareNetworksOfProject(id string) iter.Seq[*tarnv1.ShareNetwork] {
	return s.networks.with(networkByProject, &tarnv1.ShareNetwork{ProjectId: id})
}

// ReplicasInSubnet yields the replicas whose share server is in the subnet.
func (s *state) ReplicasInSubnet(id string) iter.Seq[*tarnv1.Replica] {
	return s.replicas.with(replicaBySubnet, &tarnv1.Replica{ShareServer: &tarnv1.ReplicaServer{SubnetId: id}})
}

func subnetOf(r *tarnv1.Replica) string { return r.GetShareServer().GetSubnetId() }

func (s *state) subnets(yield func(*tarnv1.ShareNetwork, *tarnv1.Subnet) bool) {
	for n := range s.networks.all() {
		for _, sub := range n.GetSubnets() {
			if !yield(n, sub) {
				return
			}
		}
	}
}

// Subnet returns the subnet of n with the id; nil if there is none.
func Subnet(n *tarnv1.ShareNetwork, id string) *tarnv1.Subnet {
	for _, sub := range n.GetSubnets() {
		if sub.GetId() == id {
			return sub
		}
	}
	return nil
}

// SubnetIn returns the subnet of a zone, else the default subnet, else nil.
func SubnetIn(n *tarnv1.ShareNetwork, zone string) (found *tarnv1.Subnet) {
	for _, sub := range n.GetSubnets() {
		switch sub.GetAvailabilityZone() {
		case zone:
			return sub
		case "":
			found = sub
		}
	}
	return found
}

func subnetSpace(sub *tarnv1.Subnet) space {
	s, _ := parseSpace("", sub.GetCidr(), sub.GetGateway(), sub.GetRanges()) // checked when it was stored
	s.last, _ = netip.ParseAddr(sub.GetLastAddress())
	return s
}

func (tx *txn) putShareNetwork(n *tarnv1.ShareNetwork) (*tarnv1.ShareNetwork, *Error) {
	old, exists := tx.s.ShareNetwork(n.GetId())
	switch {
	case n.GetId() == "" || n.GetProjectId() == "":
		return nil, refuse(InvalidArgument, "id", "and project must be set")
	case exists && old.GetProjectId() != n.GetProjectId():
		return nil, refuseForeign()
	case exists && n.GetRevision() == 0 && old.GetName() == n.GetName() && old.GetDescription() == n.GetDescription():
		return old, nil
	case exists && n.GetRevision() == 0:
		return nil, refuse(AlreadyExists, "id", "share network %q exists with other content", n.GetId())
	case n.GetRevision() != old.GetRevision():
		return nil, stale("share network", n.GetId(), old.GetRevision(), n.GetRevision())
	case exists:
		n.UpdatedAt = tx.now
	case len(slices.Collect(tx.s.ShareNetworksOfProject(n.GetProjectId()))) >= maxNetworksOfProject:
		return nil, refuse(ResourceExhausted, "", "the project has %d share networks; delete one first", maxNetworksOfProject)
	}
	n.Status, n.Revision, n.CreatedAt = "active", tx.s.index, cmp.Or(old.GetCreatedAt(), tx.now)
	for _, sub := range n.GetSubnets() {
		was := Subnet(old, sub.GetId())
		if sub.LastAddress = was.GetLastAddress(); was != nil {
			continue
		}
		if err := tx.checkNewSubnet(old, sub); err != nil {
			return nil, err
		}
		sub.CreatedAt = tx.now
	}
	mutable(tx.own, &tx.s.networks).put(n)
	return n, tx.checkSubnetsUnused(old, n)
}

func (tx *txn) checkNewSubnet(n *tarnv1.ShareNetwork, sub *tarnv1.Subnet) *Error {
	s, err := parseSpace("cidr", sub.GetCidr(), sub.GetGateway(), sub.GetRanges())
	zone := sub.GetAvailabilityZone()
	switch other := SubnetIn(n, zone); {
	case err != nil:
		return err
	case other != nil && other.GetAvailabilityZone() == zone:
		return refuse(AlreadyExists, "availability_zone", "the network has subnet %s for %s", other.GetId(), cmp.Or(zone, "all zones"))
	case len(n.GetSubnets()) >= maxSubnets:
		return refuse(ResourceExhausted, "", "the network has %d subnets", maxSubnets)
	case sub.GetSegmentationId() == 0:
		return tx.checkUntagged(sub.GetId(), s)
	}
	for owner, other := range tx.s.subnets {
		same := other.GetSegmentationId() == sub.GetSegmentationId() // two tags may denote the same physical network
		// One host cannot have a VLAN twice, and hosts of any zone may be in the default subnet.
		if same && (owner.GetId() != n.GetId() || zone == "" || other.GetAvailabilityZone() == "" || subnetSpace(other).overlaps(s)) {
			return refuse(AlreadyExists, "segmentation_id", "VLAN %d is that of subnet %s of share network %s", sub.GetSegmentationId(), other.GetId(), owner.GetId())
		}
	}
	return nil
}

// checkSubnetsUnused refuses if a replica or a service address is in a subnet that old has and next
// lacks.
func (tx *txn) checkSubnetsUnused(old, next *tarnv1.ShareNetwork) *Error {
	for _, sub := range old.GetSubnets() {
		if Subnet(next, sub.GetId()) != nil {
			continue
		}
		if r, used := first(tx.s.ReplicasInSubnet(sub.GetId())); used {
			return refuseFor(cause.InUse, "id", "replica %s of share %s is in subnet %s; delete it first", r.GetId(), r.GetShareId(), sub.GetCidr())
		}
		if s, used := first(tx.s.sharesAddressedIn(sub.GetId())); used {
			return refuseFor(cause.InUse, "id", "share %s has its address in subnet %s: `tarn share set %[1]s --address ADDRESS` gives it another", s.GetId(), sub.GetCidr())
		}
	}
	return nil
}

func (tx *txn) deleteShareNetwork(c *raftv1.DeleteNetwork) *Error {
	id := c.GetId()
	n, ok := mutable(tx.own, &tx.s.networks).remove(&tarnv1.ShareNetwork{Id: id})
	if !ok {
		return missing("id", "share network", id)
	}
	return tx.checkSubnetsUnused(n, nil)
}
