package reconcile

import (
	"fmt"
	"maps"
	"slices"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// DrainBlockers returns the reasons why the drain of a host is waiting: one sentence for each replica,
// in the order of the shares. It is empty if the host is not draining.
func DrainBlockers(policy Policy, view *raftfsm.View, observed *observe.Snapshot, hostID string) []string {
	h, _ := view.Host(hostID)
	if !draining(h) {
		return nil
	}
	blockers, _ := DrainPreview(policy, view, observed, h)
	return blockers
}

// DrainPreview is like DrainBlockers, but uses the given record of the host in place of the stored
// one, so it also serves a drain that has not begun. obstacles are the blockers that need an operator.
func DrainPreview(policy Policy, view *raftfsm.View, observed *observe.Snapshot, host *tarnv1.Host) (blockers, obstacles []string) {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, supposed: host}
	hostID := host.GetId()
	blockers = r.pendingDeletions(hostID)
	obstacles = slices.Clone(blockers)
	for _, shareID := range r.sharesOn(hostID) {
		for _, step := range r.drainPlan(shareID) {
			if leaving, ok := view.Replica(step.Leaving); !ok || leaving.GetHostId() != hostID {
				continue
			}
			if step.Action == schedule.DrainCreate {
				if err := r.checkSuccessor(shareID, step.Leaving); err != nil {
					step = schedule.DrainStep{NeedsOperator: true, Reason: fmt.Sprintf("replica %s has nowhere to go: %v", step.Leaving, err)}
				}
			}
			if step.Action == schedule.DrainWait {
				blockers = append(blockers, step.Reason)
			}
			if step.NeedsOperator {
				obstacles = append(obstacles, step.Reason)
			}
		}
	}
	return blockers, obstacles
}

// checkSuccessor returns why no replica can be made in the place of leaving, or nil.
func (r *round) checkSuccessor(shareID, leaving string) error {
	if share, _ := r.view.Share(shareID); !raftfsm.Mirrored(share) {
		if refusal := r.view.CheckNewReplica(share); refusal != nil {
			return refusal
		}
	}
	_, err := r.placeFor(leaving)
	return err
}

// pendingDeletions returns a blocker for each replica that is already replaced but waits for a silent
// host to delete it.
func (r *round) pendingDeletions(hostID string) []string {
	if _, silent := r.hostSilence(hostID); !silent || r.givenUp(hostID) {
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

// stepDrains proposes the next step for every replica on a draining host, among the shares of this
// round.
func (r *round) stepDrains() {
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
		r.finishGivenUp(id)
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
	if !ok || raftfsm.IsMember(share) {
		return nil
	}
	if raftfsm.Mirrored(share) {
		return r.planMirrorDrain(share)
	}
	f := share.GetFencing()
	plan := schedule.DrainShare{
		ShareID: shareID, Name: share.GetName(), ReplicationType: share.GetReplicationType(),
		Promoting: raftfsm.Unsettled(share) || f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_ACTIVE || f.GetPreparing() != nil && !f.GetPreparing().GetCancelled(),
	}
	for _, rep := range r.facts(share).atHome() {
		h := r.hostForDrain(rep.GetHostId())
		_, silent := r.hostSilence(rep.GetHostId())
		state, _ := r.view.WorstCopy(share, rep)
		plan.Replicas = append(plan.Replicas, schedule.DrainReplica{
			ID: rep.GetId(), Replaces: rep.GetMetadata()[schedule.ReplacesKey], Host: h.GetName(), Draining: draining(h),
			Down: silent || h.GetState() != tarnv1.HostState_HOST_STATE_UP, Owner: f.GetOwnerReplicaId() == rep.GetId(),
			Status: rep.GetStatus(), State: state, Keyless: extraspec.Encrypted(share.GetExtraSpecs()) && !r.hasKey(rep) && !raftfsm.IsBackup(share),
			Unreachable: r.view.ReplicaUnreachable(share, rep), Targeted: h.GetDrainTarget() != nil, Successor: r.replicaOnTarget(rep).GetId(),
		})
	}
	steps := schedule.PlanDrain(plan)
	for i := range steps {
		if raftfsm.IsBackup(share) && steps[i].Leaving == f.GetOwnerReplicaId() {
			steps[i] = r.sourceStays(share)
		}
		if r.endsAddress(share, steps[i]) {
			leaving, _ := r.view.Replica(steps[i].Leaving)
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, NeedsOperator: true, Reason: fmt.Sprintf(
				"share %s (%s) stays: it could only move into another subnet, where its service address %s ends; `tarn host drain %s --end-addresses` agrees to that",
				share.GetName(), shareID, share.GetServiceAddress().GetAddress(), r.hostName(leaving))}
		}
		if steps[i].Action == schedule.DrainDelete {
			rep, _ := r.view.Replica(steps[i].ReplicaID)
			if why := r.losesHistory(share, rep); why != "" {
				steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, NeedsOperator: true, Reason: fmt.Sprintf(
					"share %s (%s) waits: replica %s %s; `tarn replica delete %[3]s` gives them up, `tarn replica unmanage %[3]s` keeps them in a dataset",
					share.GetName(), shareID, rep.GetId(), why)}
			}
		}
		if steps[i].Action == schedule.DrainPromote && share.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING {
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf("share %s (%s) waits for the end of its revert", share.GetName(), shareID)}
		}
		if steps[i].Action == schedule.DrainPromote && r.inDrainPause(f) && !r.skipsPause(f) {
			steps[i] = schedule.DrainStep{Leaving: steps[i].Leaving, Reason: fmt.Sprintf(
				"share %s (%s) waits: its write permission changed less than %s ago", share.GetName(), shareID, r.policy.DrainPause)}
		}
	}
	return append(steps, r.localCopiesStay(share)...)
}

// sourceStays returns the step for the source of a backup on a draining host.
func (r *round) sourceStays(backup *tarnv1.Share) schedule.DrainStep {
	source, _ := r.view.Replica(backup.GetFencing().GetOwnerReplicaId())
	way := "delete or unmanage its copies, and then `tarn share unmanage " + backup.GetId() + "` ends it"
	if _, silent := r.hostSilence(source.GetHostId()); silent {
		way = display.LostSource(backup.GetId())
	}
	return schedule.DrainStep{Leaving: source.GetId(), NeedsOperator: true, Reason: "backup " + backup.GetName() + " stays, because its source never moves: " + way}
}

// localCopiesStay returns a step for each local copy on a draining host. Only a person can choose another disk for it.
func (r *round) localCopiesStay(share *tarnv1.Share) (steps []schedule.DrainStep) {
	for _, rep := range r.view.ReplicasOfShare(share.GetId()) {
		if raftfsm.IsLocalCopy(rep) && !raftfsm.IsGoing(rep) && draining(r.hostForDrain(rep.GetHostId())) {
			steps = append(steps, schedule.DrainStep{Leaving: rep.GetId(), NeedsOperator: true, Reason: fmt.Sprintf(
				"the local copy of share %s (%s) stays: `tarn replica delete %s` gives it up, `tarn replica unmanage %[3]s` keeps it in a dataset", share.GetName(), share.GetId(), rep.GetId())})
		}
	}
	return steps
}

// hostForDrain returns a host's record; in a preview, the supposed record of the previewed host.
func (r *round) hostForDrain(hostID string) *tarnv1.Host {
	if r.supposed.GetId() == hostID {
		return r.supposed
	}
	h, _ := r.view.Host(hostID)
	return h
}

// endsAddress reports whether a step would cost a share its service address without an operator's
// consent.
func (r *round) endsAddress(share *tarnv1.Share, step schedule.DrainStep) bool {
	leaving, _ := r.view.Replica(step.Leaving)
	if share.GetShareNetworkId() == "" || step.Leaving != share.GetFencing().GetOwnerReplicaId() || r.hostForDrain(leaving.GetHostId()).GetDrainEndsAddresses() {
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

// hasKey reports whether the replica's host has reported the share's encryption key as available.
func (r *round) hasKey(rep *tarnv1.Replica) bool {
	seen := r.obs.Replica(rep)
	return seen != nil && seen.Report.GetKeyState() == tarnv1.KeyState_KEY_STATE_AVAILABLE
}

// inDrainPause reports whether the share's epoch changed within the last DrainPause. A cancelled
// promotion changes it too, so the pause keeps a drain from retrying endlessly when the owner cannot
// stop.
func (r *round) inDrainPause(f *tarnv1.Fencing) bool {
	l := f.GetLineage()
	return len(l) > 1 && r.within(l[len(l)-1].GetAt(), r.policy.DrainPause)
}

func (r *round) drainStep(shareID string, step schedule.DrainStep) {
	share, _ := r.view.Share(shareID)
	switch step.Action {
	case schedule.DrainCreate:
		r.replace(shareID, step.ReplicaID)
	case schedule.DrainPromote:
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
			Id: step.ReplicaID, ExpectedRevision: rep.GetRevision(), Force: r.givenUp(rep.GetHostId()) && !raftfsm.Mirrored(share),
		}}})
	}
}

// replace proposes a new replica to replace the leaving one. If no pool fits, the drain waits and
// DrainBlockers gives the reason.
func (r *round) replace(shareID, leaving string) {
	place, err := r.placeFor(leaving)
	if err != nil {
		return
	}
	share, _ := r.view.Share(shareID)
	old, _ := r.view.Replica(leaving)
	r.addReplica(share, place, &tarnv1.Replica{Keep: old.GetKeep(), Metadata: map[string]string{schedule.ReplacesKey: leaving}})
}

// addReplica proposes a new replica on the chosen pool. rep supplies its retention policy and
// metadata.
func (r *round) addReplica(share *tarnv1.Share, place schedule.Placement, rep *tarnv1.Replica) {
	rep.Id, rep.ShareId, rep.HostId, rep.Pool = r.ids(), share.GetId(), place.HostID, place.Pool
	instances := make(map[string]string)
	for snap := range r.view.SnapshotsOfShare(share.GetId()) {
		if !snap.GetDeleting() {
			instances[snap.GetId()] = r.ids()
		}
	}
	c := &raftv1.CreateReplica{Replica: rep, SnapshotInstanceIds: instances}
	if raftfsm.Mirrored(share) && !r.addToMirror(share, place, c) {
		return
	}
	r.inventory().Apply(schedule.Delta{HostID: place.HostID, Pool: place.Pool, SizeGiB: share.GetSizeGib(), Replicas: 1})
	r.propose(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: c}})
}

func (r *round) placeFor(leaving string) (schedule.Placement, error) {
	old, _ := r.view.Replica(leaving)
	share, _ := r.view.Share(old.GetShareId())
	place, err := r.placePreferringZone(r.placementRequest(share, leaving), old.GetAvailabilityZone())
	if err == nil {
		_, err = r.placeCompanion(share, place)
	}
	if err != nil || !r.view.EndsAddress(share, nil, place.Zone) {
		return place, err
	}
	// Prefer a pool to which the service address can move.
	req, reachable := r.placementRequest(share, leaving), r.view.Unreachable(share)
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

// placementRequest returns the scheduler's request for one more replica of a share. leaving is the id
// of the replica that it replaces, if any.
func (r *round) placementRequest(share *tarnv1.Share, leaving string) *schedule.Request {
	req := &schedule.Request{
		SizeGiB: max(share.GetSizeGib(), share.GetPendingSizeGib()), ShareProto: share.GetShareProto(),
		ExtraSpecs: share.GetExtraSpecs(), ReplicationType: share.GetReplicationType(), Unreachable: r.view.Unreachable(share),
		OnePath: raftfsm.HasOnePath(share),
	}
	for _, rep := range r.view.ReplicasOfShare(share.GetId()) {
		if rep.GetId() == share.GetFencing().GetOwnerReplicaId() {
			req.Active = &schedule.PoolRef{HostID: rep.GetHostId(), Pool: rep.GetPool()}
		}
		zone := rep.GetAvailabilityZone()
		if rep.GetId() == leaving {
			zone = "" // Its zone is about to be free: prefer to stay in it.
			req.OnlyHost = r.targetPlace(share, rep)
		}
		req.Existing = append(req.Existing, schedule.Existing{HostID: rep.GetHostId(), Pool: rep.GetPool(), Zone: zone, Local: raftfsm.IsLocalCopy(rep)})
	}
	return req
}

// placePreferringZone places a replica in zone if a pool there fits, and otherwise in any zone.
func (r *round) placePreferringZone(req *schedule.Request, zone string) (schedule.Placement, error) {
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
			inv.SetCapacity(schedule.PoolRef{HostID: h.GetId(), Pool: name}, p.GetTotalCapacityGib(), p.GetFreeCapacityGib())
		}
	}
	return inv
}
