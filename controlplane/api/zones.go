package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"tarn/controlplane/problem"
	"tarn/controlplane/schedule"
	"tarn/internal/nearest"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// hostsOfZone returns the hosts of a zone, sorted by name.
func hostsOfZone(v *raftfsm.View, zone string) ([]*tarnv1.Host, error) {
	zones := problem.HostsByZone(v)
	if zones[zone] == nil {
		return nil, &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("zone %q does not exist%s", zone,
			cmp.Or(nearest.Question(zone, slices.Collect(maps.Keys(zones))), "; `tarn zone list` has the zones"))}
	}
	return slices.SortedFunc(slices.Values(zones[zone]), func(a, b *tarnv1.Host) int { return cmp.Compare(a.GetName(), b.GetName()) }), nil
}

// scope is a host or a zone.
type scope struct {
	hosts []*tarnv1.Host
	// zone is empty for a host.
	zone string
}

func scopeOf(v *raftfsm.View, host, zone string) (scope, error) {
	if zone != "" {
		hosts, err := hostsOfZone(v, zone)
		return scope{hosts, zone}, err
	}
	h, err := hostByRef(v, host)
	return scope{hosts: []*tarnv1.Host{h}}, err
}

func (sc scope) has(r *tarnv1.Replica) bool {
	if sc.zone != "" {
		return r.GetAvailabilityZone() == sc.zone && !raftfsm.IsOffsite(r)
	}
	return r.GetHostId() == sc.hosts[0].GetId()
}

// shares returns the shares and groups with a replica in the scope, sorted by name.
func (sc scope) shares(v *raftfsm.View) []*tarnv1.Share {
	found := map[string]*tarnv1.Share{}
	for _, h := range sc.hosts {
		for r := range v.ReplicasOnHost(h.GetId()) {
			if share, _ := v.Share(r.GetShareId()); sc.has(r) && !raftfsm.IsMember(share) && !v.Leaves(share) {
				found[share.GetId()] = share
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *tarnv1.Share) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
}

// home returns the replica in the scope to which a share fails back, or nil.
func (sc scope) home(v *raftfsm.View, share *tarnv1.Share) (first *tarnv1.Replica) {
	for _, r := range v.ReplicasOfShare(share.GetId()) { // of a replica and its heir, the newer
		if at := r.GetDisplacedInEpoch(); at > 0 && sc.has(r) && !raftfsm.IsGoing(r) && (first == nil || at <= first.GetDisplacedInEpoch()) {
			first = r
		}
	}
	return first
}

// shownAtRisk limits Zone.names_at_risk.
const shownAtRisk = 10

// ListZones implements tarnv1connect.HostServiceHandler.
func (s *hosts) ListZones(ctx context.Context, _ *tarnv1.ListZonesRequest) (*tarnv1.ListZonesResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	out, zones := &tarnv1.ListZonesResponse{}, problem.HostsByZone(v)
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		sc, z := scope{zones[name], name}, &tarnv1.Zone{Name: name}
		for _, h := range sc.hosts {
			s.countHost(z, h)
		}
		for _, share := range sc.shares(v) {
			s.countShare(v, sc, z, share)
		}
		out.Zones = append(out.Zones, z)
	}
	return out, nil
}

func (s *hosts) countHost(z *tarnv1.Zone, h *tarnv1.Host) {
	if z.Hosts++; h.GetEvacuated() {
		z.HostsEvacuated++
	}
	if h.GetState() != tarnv1.HostState_HOST_STATE_UP {
		z.HostsDown++
		return
	}
	for _, p := range h.GetPools() {
		if m, _ := s.Soft.Pool(h.GetId(), p.GetName()); schedule.ZoneOf(h, p) == z.GetName() {
			z.TotalCapacityGib += m.GetTotalCapacityGib()
			z.FreeCapacityGib += m.GetFreeCapacityGib()
		}
	}
}

func (s *hosts) countShare(v *raftfsm.View, sc scope, z *tarnv1.Zone, share *tarnv1.Share) {
	safe := false
	for _, r := range v.ReplicasOfShare(share.GetId()) {
		host, _ := v.Host(r.GetHostId())
		seen, _ := s.Soft.Host(r.GetHostId())
		switch _, poolLost := seen.PoolLost(r.GetPool()); {
		case !sc.has(r):
			complete := !slices.ContainsFunc(v.MembersOf(share), func(m *tarnv1.Share) bool { return !raftfsm.HasData(v.Beside(m, r)) })
			safe = safe || complete && raftfsm.HasData(r) && !raftfsm.MayBeAway(r) && host.GetState() == tarnv1.HostState_HOST_STATE_UP && !poolLost
		case r.GetId() == share.GetFencing().GetOwnerReplicaId():
			z.Shares++
		default:
			z.Copies++
		}
	}
	if sc.home(v, share) != nil {
		z.SharesAway++
	}
	if !safe {
		if z.SharesAtRisk++; z.GetSharesAtRisk() <= shownAtRisk {
			z.NamesAtRisk = append(z.NamesAtRisk, cmp.Or(share.GetName(), share.GetId()))
		}
	}
}
