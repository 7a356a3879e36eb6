package reconcile

import (
	"fmt"
	"maps"
	"slices"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// DrainBlockers says what the drain of a host waits for: one sentence for each replica, in the
// order of the shares. It is empty if the host is not draining.
func DrainBlockers(policy Policy, view *raftfsm.View, observed *observe.Snapshot, hostID string) []string {
	h, _ := view.Host(hostID)
	if !draining(h) {
		return nil
	}
	return DrainPreview(policy, view, observed, h)
}

// DrainPreview is DrainBlockers for a host as it would be when its drain had begun.
func DrainPreview(policy Policy, view *raftfsm.View, observed *observe.Snapshot, host *tarnv1.Host) []string {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, supposed: host}
	hostID := host.GetId()
	out := r.undeleted(hostID)
	for _, shareID := range r.sharesOn(hostID) {
		for _, step := range r.drainPlan(shareID) {
			if leaving, ok := view.Replica(step.Leaving); !ok || leaving.GetHostId() != hostID {
				continue
			}
			switch step.Action {
			case schedule.DrainWait:
				out = append(out, step.Reason)
			case schedule.DrainCreate:
				if _, err := r.placeFor(step.Leaving); err != nil {
					out = append(out, fmt.Sprintf("replica %s has nowhere to go: %v", step.Leaving, err))
				}
			}
		}
	}
	return out
}

// undeleted says which replicas are replaced already, and wait for a silent host to remove them.
func (r *round) undeleted(hostID string) []string {
	if _, silent := r.quiet(hostID); !silent {
		return nil
	}
	h, _ := r.view.Host(hostID)
	var out []string
	for rep := range r.view.ReplicasOnHost(hostID) {
		if deleting(rep) {
			out = append(out, fmt.Sprintf("replica %s is replaced, and waits for %s, which is not heard of: `tarn replica delete %[1]s --force` does not wait for it", rep.GetId(), h.GetName()))
		}
	}
	return out
}

func draining(h *tarnv1.Host) bool {
	return h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
}

// drains proposes the next step for every replica on a draining host, of the round's shares.
func (r *round) drains() {
	var shares []string
	for h := range r.view.Hosts() {
		switch {
		case !draining(h):
		case r.news == nil:
			shares = append(shares, r.sharesOn(h.GetId())...)
		case shares == nil:
			shares = slices.Collect(maps.Keys(r.news))
		}
	}
	slices.Sort(shares)
	for _, id := range slices.Compact(shares) {
		for _, step := range r.drainPlan(id) {
			r.drainStep(id, step)
		}
	}
}

func (r *round) sharesOn(hostID string) []string {
	seen := make(map[string]struct{})
	for rep := range r.view.ReplicasOnHost(hostID) {
		seen[rep.GetShareId()] = struct{}{}
	}
	return slices.Sorted(maps.Keys(seen))
}

func (r *round) drainPlan(shareID string) []schedule.DrainStep {
	share, ok := r.view.Share(shareID)
	if !ok {
		return nil
	}
	f := share.GetFencing()
	plan := schedule.DrainShare{
		ShareID: shareID, Name: share.GetName(), ReplicationType: share.GetReplicationType(),
		Promoting: raftfsm.Unsettled(share) || f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_ACTIVE || f.GetPreparing() != nil && !f.GetPreparing().GetCancelled(),
	}
	for _, rep := range r.view.ReplicasOfShare(shareID) {
		h := r.drained(rep.GetHostId())
		_, silent := r.quiet(rep.GetHostId())
		plan.Replicas = append(plan.Replicas, schedule.DrainReplica{
			ID: rep.GetId(), Replaces: rep.GetMetadata()[schedule.ReplacesKey], Host: h.GetName(), Draining: draining(h),
			Down: silent || h.GetState() != tarnv1.HostState_HOST_STATE_UP, Owner: f.GetOwnerReplicaId() == rep.GetId(),
			Status: rep.GetStatus(), State: rep.GetReplicaState(), Keyless: extraspec.Encrypted(share.GetExtraSpecs()) && !r.keyed(rep),
			Unreachable: r.view.ReplicaUnreachable(share, rep),
		})
	}
	steps := schedule.PlanDrain(plan)
	for i := range steps {
		if r.endsAddress(share, steps[i]) {
			leaving, _ := r.view.Replica(steps[i].Leaving)
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf(
				"share %s (%s) stays: it could only move into another subnet, where its service address %s ends; `tarn host drain %s --end-addresses` agrees to that",
				share.GetName(), shareID, share.GetServiceAddress().GetAddress(), r.hostName(leaving))}
		}
		if steps[i].Action == schedule.DrainDelete {
			rep, _ := r.view.Replica(steps[i].ReplicaID)
			if why := r.losesHistory(share, rep); why != "" {
				steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf(
					"share %s (%s) waits: replica %s %s; `tarn replica delete %[3]s` gives them up, `tarn replica unmanage %[3]s` keeps them in a dataset",
					share.GetName(), shareID, rep.GetId(), why)}
			}
		}
		if steps[i].Action == schedule.DrainPromote && share.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING {
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf("share %s (%s) waits for the end of its revert", share.GetName(), shareID)}
		}
		if steps[i].Action == schedule.DrainPromote && r.pausing(f) {
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf(
				"share %s (%s) waits: its write permission changed less than %s ago", share.GetName(), shareID, r.policy.DrainPause)}
		}
	}
	return steps
}

// drained is a host as a drain sees it.
func (r *round) drained(hostID string) *tarnv1.Host {
	if r.supposed.GetId() == hostID {
		return r.supposed
	}
	h, _ := r.view.Host(hostID)
	return h
}

// endsAddress reports that a step moves a share away from its service address, and that no operator
// has agreed to that.
func (r *round) endsAddress(share *tarnv1.Share, step schedule.DrainStep) bool {
	leaving, _ := r.view.Replica(step.Leaving)
	if share.GetShareNetworkId() == "" || step.Leaving != share.GetFencing().GetOwnerReplicaId() || r.drained(leaving.GetHostId()).GetDrainEndsAddresses() {
		return false
	}
	switch step.Action {
	case schedule.DrainCreate:
		place, err := r.placeFor(step.Leaving)
		return err == nil && r.view.EndsAddress(share, nil, place.Zone)
	case schedule.DrainPromote:
		target, _ := r.view.Replica(step.ReplicaID)
		return r.view.EndsAddress(share, target, "")
	}
	return false
}

// keyed reports that the replica's host has said that it has the key.
func (r *round) keyed(rep *tarnv1.Replica) bool {
	seen := r.obs.Replica(rep)
	return seen != nil && seen.Report.GetKeyState() == tarnv1.KeyState_KEY_STATE_AVAILABLE
}

// pausing keeps a drain from promoting again and again when the owner does not
// come to rest: a cancelled promotion leaves an entry in the lineage.
func (r *round) pausing(f *tarnv1.Fencing) bool {
	l := f.GetLineage()
	return len(l) > 1 && r.within(l[len(l)-1].GetAt(), r.policy.DrainPause)
}

func (r *round) drainStep(shareID string, step schedule.DrainStep) {
	switch step.Action {
	case schedule.DrainCreate:
		r.replace(shareID, step.ReplicaID)
	case schedule.DrainPromote:
		share, _ := r.view.Share(shareID)
		if !r.admitDrain(share) {
			return
		}
		r.propose(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
			Id: step.ReplicaID, OpId: r.ids(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_PLANNED,
			ExpectedEpoch: share.GetFencing().GetEpoch(), CatchUp: r.view.CommandVersion() >= raftfsm.Version6,
		}}})
	case schedule.DrainDelete:
		rep, _ := r.view.Replica(step.ReplicaID)
		r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
			Id: step.ReplicaID, ExpectedRevision: rep.GetRevision(),
		}}})
	}
}

// replace adds a replica elsewhere that takes the place of one that leaves. When
// there is no room the drain waits; DrainBlockers says so.
func (r *round) replace(shareID, leaving string) {
	place, err := r.placeFor(leaving)
	if err != nil {
		return
	}
	share, _ := r.view.Share(shareID)
	old, _ := r.view.Replica(leaving)
	r.addReplica(share, place, &tarnv1.Replica{Keep: old.GetKeep(), Metadata: map[string]string{schedule.ReplacesKey: leaving}})
}

// addReplica proposes a new replica at a place. rep has its policy and metadata.
func (r *round) addReplica(share *tarnv1.Share, place schedule.Placement, rep *tarnv1.Replica) {
	rep.Id, rep.ShareId, rep.HostId, rep.Pool = r.ids(), share.GetId(), place.HostID, place.Pool
	instances := make(map[string]string)
	for snap := range r.view.SnapshotsOfShare(share.GetId()) {
		if !snap.GetDeleting() {
			instances[snap.GetId()] = r.ids()
		}
	}
	r.inventory().Apply(schedule.Delta{HostID: place.HostID, Pool: place.Pool, SizeGiB: share.GetSizeGib(), Replicas: 1})
	r.propose(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica: rep, SnapshotInstanceIds: instances,
	}}})
}

func (r *round) placeFor(leaving string) (schedule.Placement, error) {
	old, _ := r.view.Replica(leaving)
	share, _ := r.view.Share(old.GetShareId())
	place, err := r.stayOrMove(r.request(share, leaving), old.GetAvailabilityZone())
	if err != nil || !r.view.EndsAddress(share, nil, place.Zone) {
		return place, err
	}
	// A place that the service address can follow to is better.
	req, reachable := r.request(share, leaving), r.view.Unreachable(share)
	req.Unreachable = func(h *tarnv1.Host, zone string) string {
		if r.view.EndsAddress(share, nil, zone) {
			return "it is in another subnet"
		}
		return reachable(h, zone)
	}
	if better, err := schedule.Place(req, r.inventory()); err == nil {
		return better, nil
	}
	return place, nil
}

// request asks for the place of one more replica of a share. leaving is the replica that it replaces, if any.
func (r *round) request(share *tarnv1.Share, leaving string) *schedule.Request {
	req := &schedule.Request{
		SizeGiB: max(share.GetSizeGib(), share.GetPendingSizeGib()), ShareProto: share.GetShareProto(),
		ExtraSpecs: share.GetExtraSpecs(), ReplicationType: share.GetReplicationType(), Unreachable: r.view.Unreachable(share),
	}
	for _, rep := range r.view.ReplicasOfShare(share.GetId()) {
		if rep.GetId() == share.GetFencing().GetOwnerReplicaId() {
			req.Active = &schedule.PoolRef{HostID: rep.GetHostId(), Pool: rep.GetPool()}
		}
		zone := rep.GetAvailabilityZone()
		if rep.GetId() == leaving {
			zone = "" // Its zone is about to be free: prefer to stay in it.
		}
		req.Existing = append(req.Existing, schedule.Existing{HostID: rep.GetHostId(), Pool: rep.GetPool(), Zone: zone})
	}
	return req
}

// stayOrMove keeps a replica's zone if there is room in it.
func (r *round) stayOrMove(req *schedule.Request, zone string) (schedule.Placement, error) {
	req.AvailabilityZone = zone
	if place, err := schedule.Place(req, r.inventory()); err == nil {
		return place, nil
	}
	req.AvailabilityZone = ""
	return schedule.Place(req, r.inventory())
}

func (r *round) inventory() *schedule.Inventory {
	if r.inv == nil {
		r.inv = Inventory(r.view, r.obs)
		if r.supposed != nil {
			r.inv.PutHost(r.supposed, func(string) schedule.Usage { return schedule.Usage{} }) // it takes nothing
		}
	}
	return r.inv
}

// Inventory returns the pools that hosts have registered, with what is promised on them and their
// last measurements. observed may be nil. It costs O(hosts).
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
			inv.SetCapacity(schedule.PoolRef{HostID: h.GetId(), Pool: name}, p.GetTotalCapacityGib(), p.GetFreeCapacityGib())
		}
	}
	return inv
}
