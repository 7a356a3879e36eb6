package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const gib = 1 << 30

// site is a new replica, and the pool that it goes to.
type site struct {
	schedule.Placement
	replica *tarnv1.Replica
	// third is the place of the replica that a writable share gets with its second.
	third *schedule.Placement
	// crowded is true if the share will be in fewer zones than it should be.
	crowded bool
}

// wish describes the pool that a new replica needs.
type wish struct {
	// replica has the markers and the policy of the new replica.
	replica *tarnv1.Replica
	// old is the replica whose place it takes, or nil. Its zone is free again, and is preferred.
	old *tarnv1.Replica
	// onlyHost is as in schedule.Request.
	onlyHost string
	// freeZone rules out the zones that have a replica of the share.
	freeZone bool
	// avoid rules out further hosts. Optional.
	avoid func(hostID string) bool
}

// noRoom is the error of a wish that no pool fulfils. Its text costs a pass over all pools, and is made on demand.
type noRoom struct {
	req *schedule.Request
	inv *schedule.Inventory
}

// Error implements error. It names no pool, since the share's users may read it.
func (e noRoom) Error() string { return schedule.Explain(e.req, e.inv).Brief().Error() }

// explain returns the text of err for operators, who may know the pools.
func explain(err error) string {
	if none, ok := errors.AsType[noRoom](err); ok {
		why := schedule.Explain(none.req, none.inv)
		// Of a target that a person has named, give the reason instead of a count.
		named := slices.DeleteFunc(slices.Clone(why.Refusals), func(r *tarnv1.PoolRefusal) bool { return r.GetFilter() == schedule.FilterOnlyHost })
		named = slices.CompactFunc(named, func(a, b *tarnv1.PoolRefusal) bool { return a.GetReason() == b.GetReason() })
		if none.req.OnlyHost != "" && len(named) == 1 {
			why.Refusals = named
		}
		return strings.Replace(err.Error(), none.Error(), why.Error(), 1)
	}
	return err.Error()
}

// beside returns the replicas that stay, without old and those that take its place.
func (l *layout) beside(old *tarnv1.Replica) []*tarnv1.Replica {
	return slices.DeleteFunc(l.staying(), func(rep *tarnv1.Replica) bool { return rep == old || madeFor(rep, old) && l.goes(old) })
}

// goes reports whether a replica is not among those that stay.
func (l *layout) goes(rep *tarnv1.Replica) bool {
	return l.leaves(rep) || l.abandoned(rep) || l.writtenOff(rep)
}

// madeFor reports whether rep was made to take the place of old, which may be nil.
func madeFor(rep, old *tarnv1.Replica) bool {
	return old != nil && slices.Contains([]string{rep.GetMetadata()[schedule.ReplacesKey], rep.GetMovesFrom(), rep.GetSpareFor()}, old.GetId())
}

func inZone(replicas []*tarnv1.Replica, zone string) bool {
	return slices.ContainsFunc(replicas, func(rep *tarnv1.Replica) bool { return rep.GetAvailabilityZone() == zone })
}

func onHost(replicas []*tarnv1.Replica, hostID string) bool {
	return slices.ContainsFunc(replicas, func(rep *tarnv1.Replica) bool { return rep.GetHostId() == hostID })
}

func countZones(replicas []*tarnv1.Replica) (n int) {
	for i, rep := range replicas {
		if !inZone(replicas[:i], rep.GetAvailabilityZone()) {
			n++
		}
	}
	return n
}

// owedZones returns the number of zones that the share is to be in because tarn, and no person, has put two of its
// replicas into one. It is 0 if tarn has not. Before command version 11 a drain recorded only that it made a replica.
func (l *layout) owedZones() (n int) {
	for i, rep := range l.home {
		n = max(n, int(rep.GetWantedZones()))
		if rep.GetWantedZones() == 0 && rep.GetMetadata()[schedule.ReplacesKey] != "" && l.movable() &&
			inZone(slices.DeleteFunc(slices.Clone(l.home[:i]), l.leaves), rep.GetAvailabilityZone()) {
			n = max(n, raftfsm.WantedReplicas(l.share.Share))
		}
	}
	return n
}

// wantedZones returns the number of zones that the share is to be in once old has its successor. Without old, it is to
// get a further zone.
func (l *layout) wantedZones(old *tarnv1.Replica) int {
	others := l.beside(old)
	n := countZones(others) + 1
	if old != nil {
		n = countZones(append(others, old))
	}
	return min(max(n, l.owedZones()), len(others)+1)
}

// suits reports whether the successor of old may go to a zone without costing the share one.
func (l *layout) suits(old *tarnv1.Replica, zone string) bool {
	others := l.beside(old)
	return !inZone(others, zone) || countZones(others) >= l.wantedZones(old) || l.oneZone()
}

// zoneStates returns for each zone with a pool whether one of its hosts lives.
func (r *round) zoneStates() map[string]bool {
	if r.zones == nil {
		r.zones = map[string]bool{}
		for h := range r.view.Hosts() {
			for _, p := range h.GetPools() {
				if zone := schedule.ZoneOf(h, p); !h.GetOffsite() {
					r.zones[zone] = r.zones[zone] || !r.away(h)
				}
			}
		}
	}
	return r.zones
}

// oneZone reports whether all pools of the cluster are in one zone.
func (r *round) oneZone() bool { return len(r.zoneStates()) < 2 }

// choose finds the pool for a wish: in the zone of the old replica, else in one without a replica, else in any.
func (l *layout) choose(w wish) (site, error) {
	if refusal := l.view.CheckNewReplica(l.share.Share, w.replica); refusal != nil && !(w.old != nil && len(raftfsm.Bricks(l.share.Share)) > 1) {
		return site{}, refusal
	}
	req := l.request(w)
	place, ok := l.preferring(req, w)
	if !ok {
		return site{}, noRoom{req, l.inventory()}
	}
	out := l.siteAt(place, w)
	if len(raftfsm.Bricks(l.share.Share)) == 1 {
		third, err := schedule.Place(l.request(wish{}).Beside(place), l.inventory())
		if out.third = &third; err != nil {
			return site{}, fmt.Errorf("a writable share needs three hosts, and there is no third: %w", err)
		}
	}
	return out, nil
}

// preferring places a request. It prefers the zone of the old replica, and one to which the service address can move.
func (l *layout) preferring(req *schedule.Request, w wish) (place schedule.Placement, ok bool) {
	if zone := w.old.GetAvailabilityZone(); zone != "" && l.suits(w.old, zone) {
		own := *req
		own.AvailabilityZone = zone
		place, ok = schedule.Find(&own, l.inventory())
	}
	if !ok {
		place, ok = schedule.Find(req, l.inventory())
	}
	if !ok || w.old == nil || !l.view.EndsAddress(l.share.Share, nil, place.Zone) {
		return place, ok
	}
	near := *req
	near.Avoid = func(h *tarnv1.Host, pool, zone string) string {
		if l.view.EndsAddress(l.share.Share, nil, zone) {
			return "it is in another subnet"
		}
		return req.Avoid(h, pool, zone)
	}
	if better, found := schedule.Find(&near, l.inventory()); found {
		return better, true
	}
	return place, true
}

// siteAt completes the new replica of a wish for its place.
func (l *layout) siteAt(place schedule.Placement, w wish) site {
	rep := proto.CloneOf(w.replica)
	rep.ShareId, rep.HostId, rep.Pool, rep.Keep = l.share.GetId(), place.HostID, place.Pool, w.old.GetKeep()
	rep.KeepsEarlier = l.share.GetTree() != nil // the copies of its members adopt the datasets that they find
	if inZone(l.beside(w.old), place.Zone) {
		rep.WantedZones = int32(l.wantedZones(w.old))
	}
	if w.old != nil && l.leaves(w.old) && w.old.GetAvailabilityZone() == place.Zone {
		rep.DisplacedInEpoch = w.old.GetDisplacedInEpoch()
	}
	return site{Placement: place, replica: rep, crowded: !l.suits(w.old, place.Zone)}
}

// request returns the scheduler's request for a wish.
func (l *layout) request(w wish) *schedule.Request {
	share, others := l.share.Share, l.beside(w.old)
	req := &schedule.Request{
		SizeGiB: max(share.GetSizeGib(), share.GetPendingSizeGib()), UsedGiB: l.usedGiB(l.owner), ShareProto: share.GetShareProto(),
		ExtraSpecs: share.GetExtraSpecs(), ReplicationType: share.GetReplicationType(), Unreachable: l.view.Unreachable(share),
		OnePath: raftfsm.HasOnePath(share), OnlyHost: w.onlyHost, Active: &schedule.PoolRef{HostID: l.owner.GetHostId(), Pool: l.owner.GetPool()},
	}
	for _, rep := range l.share.replicas {
		e := schedule.Existing{HostID: rep.GetHostId(), Pool: rep.GetPool(), Local: raftfsm.IsLocalCopy(rep)}
		if slices.Contains(others, rep) {
			e.Zone = rep.GetAvailabilityZone()
		}
		req.Existing = append(req.Existing, e)
	}
	req.SkipZone = func(zone string) bool { return !l.zoneStates()[zone] || w.freeZone && inZone(others, zone) }
	accepted := w.onlyHost != "" && extraspec.AcceptsUnencrypted(share.GetMetadata(), w.old.GetMetadata())
	encrypted := !accepted && l.needsEncryptedPool(w.old)
	req.Avoid = func(h *tarnv1.Host, pool, zone string) string {
		switch {
		case encrypted && !extraspec.PoolCan(h, pool, extraspec.EncryptsCapability):
			return "the pool is not encrypted; a share with the property unencrypted=accepted goes there if you name it"
		case l.lost(&tarnv1.Replica{HostId: h.GetId(), Pool: pool}):
			return "the host is silent, or has lost the pool"
		case w.avoid != nil && w.avoid(h.GetId()):
			return "the host is busy"
		case w.freeZone && inZone(others, zone):
			return "the share already has a replica in this zone"
		case w.onlyHost == "" && inZone(others, zone) && onHost(others, h.GetId()):
			return "the share already has a replica on this host"
		}
		if refusal := l.view.CheckPlace(share, h, pool); refusal != nil {
			return refusal.Message
		}
		return ""
	}
	return req
}

// usedGiB returns the space that a replica takes, by its last report. That of a tree's root includes its members.
func (l *layout) usedGiB(rep *tarnv1.Replica) float64 {
	used := l.share.report(rep.GetId()).GetUsedBytes()
	if l.share.GetTree().GetContainer() { // its own dataset is an empty one
		for _, m := range l.view.MembersOf(l.share.Share) {
			if seen := l.obs.Replica(l.view.Beside(m, rep)); seen != nil {
				used += seen.Report.GetUsedBytes()
			}
		}
	}
	return float64(used) / gib
}

// charge takes the room for a new replica from the round's inventory.
func (l *layout) charge(s site) {
	for _, p := range []*schedule.Placement{&s.Placement, s.third} {
		if p != nil {
			l.inventory().Apply(schedule.Delta{HostID: p.HostID, Pool: p.Pool, SizeGiB: l.share.GetSizeGib(), Replicas: 1, UsedGiB: l.usedGiB(l.owner)})
		}
	}
}

// create returns the command that makes the replica of a site, and takes its room.
func (l *layout) create(s site, id string) *raftv1.Command {
	s.replica.Id = id
	c := &raftv1.CreateReplica{Replica: s.replica, SnapshotInstanceIds: map[string]string{}}
	for _, snap := range l.share.snapshots {
		if !snap.GetDeleting() {
			c.SnapshotInstanceIds[snap.GetId()] = l.ids()
		}
	}
	if s.third != nil {
		c.Companion = &tarnv1.Replica{Id: l.ids(), ShareId: l.share.GetId(), HostId: s.third.HostID, Pool: s.third.Pool}
	}
	if raftfsm.Mirrored(l.share.Share) {
		c.Replaces = replacedSlot(l.share.Share, s.replica.GetMetadata()[schedule.ReplacesKey])
	}
	l.charge(s)
	return &raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: c}}
}

// describe returns the plan's entry for a step about a replica that leaves.
func (l *layout) describe(s step) *tarnv1.PlannedMove {
	to := cmp.Or(s.heir, s.site.replica)
	m := DescribeMove(l.view, l.share.Share, s.old, to)
	m.LosesEncryption = m.GetTo() != "" && l.needsEncryptedPool(s.old) && !l.reliesOnPool(to)
	if m.SharesZone = s.site.crowded; s.heir != nil {
		m.Move.Id, m.State = s.heir.GetId(), tarnv1.MoveState_MOVE_STATE_RUNNING
	}
	if s.why != nil {
		m.Detail = explain(s.why)
	}
	if s.stuck {
		m.State = tarnv1.MoveState_MOVE_STATE_BLOCKED
	}
	return m
}

// DescribeMove returns a queued move of a share from one replica to the pool of another, which may be nil.
func DescribeMove(view *raftfsm.View, share *tarnv1.Share, from, to *tarnv1.Replica) *tarnv1.PlannedMove {
	place := func(rep *tarnv1.Replica) (name, zone string) {
		host, _ := view.Host(rep.GetHostId())
		for _, p := range host.GetPools() {
			if p.GetName() == rep.GetPool() {
				return host.GetName() + "#" + p.GetName(), schedule.ZoneOf(host, p)
			}
		}
		return "", ""
	}
	m := &tarnv1.PlannedMove{
		Move:      &tarnv1.Move{ShareId: share.GetId(), FromReplicaId: from.GetId(), ToHostId: to.GetHostId(), ToPool: to.GetPool()},
		ShareName: share.GetName(), ProjectId: share.GetProjectId(), State: tarnv1.MoveState_MOVE_STATE_QUEUED,
	}
	m.From, m.FromZone = place(from)
	m.To, m.ToZone = place(to)
	return m
}

func (r *round) inventory() *schedule.Inventory {
	if r.inv == nil {
		r.inv = Inventory(r.view, r.obs)
		if r.supposed != nil {
			r.inv.PutHost(r.supposed, func(string) schedule.Usage { return schedule.Usage{} }) // a draining host gets no replicas, so its usage is irrelevant
		}
	}
	return r.inv
}

// Inventory returns all registered pools with their provisioned sizes and latest measured capacities.
// observed may be nil. It costs O(hosts).
func Inventory(view *raftfsm.View, observed *observe.Snapshot) *schedule.Inventory {
	inv := schedule.NewInventory()
	for h := range view.Hosts() {
		inv.PutHost(h, func(pool string) schedule.Usage {
			gib, n := view.PoolProvisioned(h.GetId(), pool)
			return schedule.Usage{ProvisionedGiB: gib, Replicas: n}
		})
		if observed == nil || observed.Hosts[h.GetId()] == nil {
			continue
		}
		for name, p := range observed.Hosts[h.GetId()].Pools {
			inv.SetReport(schedule.PoolRef{HostID: h.GetId(), Pool: name}, p)
		}
	}
	return inv
}
