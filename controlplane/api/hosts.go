package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/schedule"
	"tarn/controlplane/workflow"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	"tarn/internal/nearest"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// hosts is HostService.
type hosts struct{ *core }

func hostByRef(v *raftfsm.View, ref string) (*tarnv1.Host, error) {
	if h, ok := v.Host(ref); ok {
		return h, nil
	}
	if h, ok := v.HostByName(ref); ok {
		return h, nil
	}
	var names []string
	for h := range v.Hosts() {
		names = append(names, h.GetName())
	}
	return nil, &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("host %q does not exist%s", ref, nearest.Question(ref, names))}
}

// lazyReports returns a function that takes a snapshot of all hosts' reports on its first call. The
// snapshot is as large as the cluster, so one is shared by all hosts of a response.
func (c *core) lazyReports() func() *observe.Snapshot {
	return sync.OnceValue(func() *observe.Snapshot { return c.Soft.Snapshot(time.Now(), c.Leases) })
}

// expand returns a copy of a stored host, completed with the leader's observations and each pool's
// provisioned capacity.
func (s *hosts) expand(v *raftfsm.View, stored *tarnv1.Host, heard func() *observe.Snapshot) *tarnv1.Host {
	h := v.ExpandHost(stored)
	if seen, ok := s.Soft.Host(h.GetId()); ok {
		h.LastReportAt, h.FenceClassNow, h.FenceTrouble = timestamppb.New(seen.At), seen.FenceClass, seen.FenceTrouble
	}
	h.AnotherLifeAt, h.Refused, h.UnreachableAt = nil, nil, s.unreachableAt(h)
	h.SignOfLife = s.silentHostsSign(h.GetId())
	if at, _ := s.Soft.OtherLife(h.GetId(), time.Now()); !at.IsZero() {
		h.AnotherLifeAt = timestamppb.New(at)
	}
	for _, p := range h.GetPools() {
		if m, ok := s.Soft.Pool(h.GetId(), p.GetName()); ok {
			p.TotalCapacityGib, p.FreeCapacityGib, p.Health = m.GetTotalCapacityGib(), m.GetFreeCapacityGib(), m.GetHealth()
			p.AllocatedCapacityGib = max(p.GetTotalCapacityGib()-p.GetFreeCapacityGib(), 0)
			p.Reservations = proto.CloneOf(m.GetReservations())
		}
	}
	if h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING {
		drain := reconcile.PreviewDrain(s.Policy, v, heard(), stored, nil)
		h.DrainBlockers, h.DrainObstacles = drain.Blockers, drain.Obstacles
	}
	return h
}

// unreachableAt returns when the host failed the leader's probe, or nil if it has reported since.
func (c *core) unreachableAt(h *tarnv1.Host) *timestamppb.Timestamp {
	if seen, ok := c.Soft.Host(h.GetId()); ok && !seen.Unreachable.IsZero() {
		return timestamppb.New(seen.Unreachable)
	}
	return nil
}

// GetHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) GetHost(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Host, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	refusals := s.refusals(v)
	stored, err := hostByRef(v, req.GetId())
	if err != nil {
		return nil, explainMissingHost(refusals, req.GetId(), err)
	}
	h := s.expand(v, stored, s.lazyReports())
	h.Refused = refusals[h.GetId()].GetRefused()
	return h, nil
}

// explainMissingHost returns a NotFound error with the reason if ref names an agent whose registration
// was refused. Otherwise it returns missing.
func explainMissingHost(refusals map[string]*tarnv1.Host, ref string, missing error) error {
	for id, h := range refusals {
		if id == ref || h.GetName() == ref {
			return &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("host %q is not registered: its agent (%s, %s) is refused: %s",
				ref, id, h.GetAddress(), h.GetRefused().GetReason())}
		}
	}
	return missing
}

// ListHosts implements tarnv1connect.HostServiceHandler. Order: name.
func (s *hosts) ListHosts(ctx context.Context, req *tarnv1.ListHostsRequest) (*tarnv1.ListHostsResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	if err := checkFilters(v, gate.From(ctx), "", req.GetAvailabilityZone()); err != nil {
		return nil, err
	}
	out, heard, refusals := &tarnv1.ListHostsResponse{}, s.lazyReports(), s.refusals(v)
	for stored := range v.Hosts() {
		if (req.GetAvailabilityZone() == "" || slices.Contains(zonesOf(stored), req.GetAvailabilityZone())) && (req.GetState() == 0 || req.GetState() == stored.GetState()) {
			h := s.expand(v, stored, heard)
			h.Refused = refusals[h.GetId()].GetRefused()
			out.Hosts = append(out.Hosts, h)
		}
	}
	for _, h := range refusals {
		if _, known := v.Host(h.GetId()); !known && matches(req.GetAvailabilityZone(), h.GetAvailabilityZone()) && req.GetState() == 0 && req.GetPageToken() == "" {
			out.RefusedHosts = append(out.RefusedHosts, h)
		}
	}
	slices.SortFunc(out.RefusedHosts, func(a, b *tarnv1.Host) int { return cmp.Compare(a.GetName()+a.GetId(), b.GetName()+b.GetId()) })
	out.Hosts, out.NextPageToken = pageOrAll(out.Hosts, req.GetLimit(), req.GetPageToken(), func(h *tarnv1.Host) gate.Cursor { return gate.Cursor{Text: h.GetName(), ID: h.GetId()} })
	return out, nil
}

// EnableHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) EnableHost(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Host, error) {
	return s.setState(ctx, req.GetId(), &raftv1.SetHostAdminState{AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED})
}

// DisableHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) DisableHost(ctx context.Context, req *tarnv1.DisableHostRequest) (*tarnv1.Host, error) {
	if req.GetDryRun() {
		return nil, gate.Invalid("dry_run", "is for DrainHost only")
	}
	return s.setState(ctx, req.GetId(), &raftv1.SetHostAdminState{AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DISABLED, Reason: req.GetReason()})
}

// DrainHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) DrainHost(ctx context.Context, req *tarnv1.DisableHostRequest) (*tarnv1.Host, error) {
	return s.drain(ctx, req.GetId(), req.GetDryRun(), &raftv1.SetHostAdminState{Reason: req.GetReason(), EndAddresses: req.GetEndAddresses()})
}

// ReplaceHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) ReplaceHost(ctx context.Context, req *tarnv1.ReplaceHostRequest) (*tarnv1.Host, error) {
	r, err := workflow.FindReplacement(ctx, s.asCaller, req.GetId(), req.GetBy())
	if err != nil {
		return nil, err
	}
	// The operator has chosen the place, so a share moves even if its service address cannot follow.
	return s.drain(ctx, r.Old.GetId(), req.GetDryRun(), &raftv1.SetHostAdminState{
		Reason: "is replaced by " + r.By.GetName(), EndAddresses: true,
		Target: &tarnv1.DrainTarget{HostId: r.By.GetId(), Pool: r.Pool, Force: req.GetForce()},
	})
}

// drain begins the drain that verb describes. With dryRun it returns its plan instead.
func (s *hosts) drain(ctx context.Context, ref string, dryRun bool, verb *raftv1.SetHostAdminState) (*tarnv1.Host, error) {
	verb.AdminState = tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
	if !dryRun {
		return s.setState(ctx, ref, verb)
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	stored, err := hostByRef(v, ref)
	if err != nil {
		return nil, err
	}
	heard, supposed := s.lazyReports(), proto.CloneOf(stored)
	supposed.AdminState, supposed.DrainEndsAddresses, supposed.DrainTarget = verb.GetAdminState(), verb.GetEndAddresses(), verb.GetTarget()
	if refusal := raftfsm.CheckDrain(stored); refusal != nil {
		return nil, refusal
	}
	lists := s.askLists(ctx, v, stored)
	out, drain := s.expand(v, stored, heard), reconcile.PreviewDrain(s.Policy, v, heard(), supposed, lists)
	out.DrainBlockers, out.DrainObstacles, out.DrainMoves = drain.Blockers, drain.Obstacles, drain.Moves
	return out, nil
}

func (s *hosts) setState(ctx context.Context, ref string, verb *raftv1.SetHostAdminState) (*tarnv1.Host, error) {
	h, err := record[*tarnv1.Host](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		h, err := hostByRef(v, ref)
		if err != nil {
			return nil, err
		}
		verb.Id = h.GetId()
		return &raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: verb}}, nil
	}))
	if err != nil {
		return nil, err
	}
	s.placer.forget()
	return s.expand(s.State.View(), h, s.lazyReports()), nil
}

// RemoveHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) RemoveHost(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	return s.RemoveLostHost(ctx, &tarnv1.RemoveLostHostRequest{Id: req.GetId()})
}

// RemoveLostHost implements tarnv1connect.HostServiceHandler.
func (s *hosts) RemoveLostHost(ctx context.Context, req *tarnv1.RemoveLostHostRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		h, err := hostByRef(v, req.GetId())
		if err != nil {
			return nil, err
		}
		attested := req.GetAttestHostIsDown()
		if seen, heard := s.Soft.Host(h.GetId()); attested && heard && time.Since(seen.At) <= s.Soft.TTL() {
			return nil, gate.Refused(cause.Conflict, "attest_host_is_down", "host %s has reported a moment ago, so it may not be off", h.GetName())
		}
		return &raftv1.Command{Verb: &raftv1.Command_RemoveHost{RemoveHost: &raftv1.RemoveHost{Id: h.GetId(), Attested: attested}}}, nil
	}))
}

// ListPools implements tarnv1connect.HostServiceHandler. Order: full name.
func (s *hosts) ListPools(ctx context.Context, req *tarnv1.ListPoolsRequest) (*tarnv1.ListPoolsResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	refusedPools, err := s.unfitPools(v, gate.From(ctx), req.GetShareType())
	if err != nil {
		return nil, err
	}
	out, heard := &tarnv1.ListPoolsResponse{}, s.lazyReports()
	for stored := range v.Hosts() {
		h := s.expand(v, stored, heard)
		for _, p := range h.GetPools() {
			if !refusedPools[p.GetFullName()] {
				out.Pools = append(out.Pools, &tarnv1.PoolView{
					Pool: p, HostId: h.GetId(), HostName: h.GetName(), AvailabilityZone: schedule.ZoneOf(h, p),
					State: h.GetState(), AdminState: h.GetAdminState(),
				})
			}
		}
	}
	out.Pools, out.NextPageToken = pageOrAll(out.Pools, req.GetLimit(), req.GetPageToken(), func(p *tarnv1.PoolView) gate.Cursor { return gate.Cursor{ID: p.GetPool().GetFullName()} })
	return out, nil
}

// unfitPools returns the full names of the pools on which no share of the type ref could be placed
// now. It asks the scheduler about each pool.
func (s *hosts) unfitPools(v *raftfsm.View, who gate.Caller, ref string) (map[string]bool, error) {
	if ref == "" {
		return nil, nil
	}
	kind, err := who.ShareType(v, ref)
	if err != nil {
		return nil, err
	}
	specs, err := extraspec.Parse(kind.GetExtraSpecs())
	if err != nil {
		return nil, err
	}
	out := map[string]bool{}
	for h := range v.Hosts() {
		for _, p := range h.GetPools() {
			name := schedule.PoolName(h.GetName(), h.GetBackend(), p.GetName())
			out[name] = !s.placer.fits(&schedule.Request{
				SizeGiB: max(specs.MinShareSizeGiB, 1), ExtraSpecs: kind.GetExtraSpecs(),
				ReplicationType: specs.ReplicationType, OnlyHost: name,
			})
		}
	}
	return out, nil
}

// ListAvailabilityZones implements tarnv1connect.HostServiceHandler. A zone exists as long as a host
// has a pool in it. Order: name.
func (s *hosts) ListAvailabilityZones(ctx context.Context, req *tarnv1.ListAvailabilityZonesRequest) (*tarnv1.ListAvailabilityZonesResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	zones := map[string]*tarnv1.AvailabilityZone{}
	for h := range v.Hosts() {
		for _, name := range zonesOf(h) {
			z := zones[name]
			if z == nil {
				z = &tarnv1.AvailabilityZone{Name: name, CreatedAt: h.GetCreatedAt()}
				zones[name] = z
			}
			z.Hosts++
			if h.GetCreatedAt().AsTime().Before(z.GetCreatedAt().AsTime()) {
				z.CreatedAt = h.GetCreatedAt()
			}
		}
	}
	out := &tarnv1.ListAvailabilityZonesResponse{}
	for _, z := range zones {
		out.AvailabilityZones = append(out.AvailabilityZones, z)
	}
	slices.SortFunc(out.AvailabilityZones, func(a, b *tarnv1.AvailabilityZone) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out, nil
}
