package api

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/schedule"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// replicas is ReplicaService.
type replicas struct{ *core }

// CreateReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) CreateReplica(ctx context.Context, req *tarnv1.CreateReplicaRequest) (*tarnv1.Replica, error) {
	req.Id = idOr(cmp.Or(req.GetId(), s.orphanFor(req)))
	s.aimAtOffer(ctx, req)
	if err := s.checkEncryptedAbove(ctx, req); err != nil {
		return nil, err
	}
	made, err := s.createReplica(ctx, req, false)
	if _, unplaced := errors.AsType[*schedule.Failure](err); unplaced && s.continuesOffer(ctx, req) {
		made, err = s.createReplica(ctx, req, true)
	}
	return s.respond(gate.From(ctx), made, err)
}

// CheckReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) CheckReplica(ctx context.Context, req *tarnv1.CreateReplicaRequest) (*tarnv1.Empty, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE) // only the leader knows the free space
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	s.aimAtOffer(ctx, req)
	err = s.checkReplica(v, who, req)
	if _, unplaced := errors.AsType[*schedule.Failure](err); err == nil || unplaced && s.continuesOffer(ctx, req) {
		err = cmp.Or(s.checkOffsiteBackup(ctx, v, req), s.checkEncryptedAbove(ctx, req))
	}
	return &tarnv1.Empty{}, redactPlacementError(who, err)
}

// checkReplica returns the refusal that a new replica would get from the plan, the state machine or the scheduler.
func (c *core) checkReplica(v *raftfsm.View, who gate.Caller, req *tarnv1.CreateReplicaRequest) error {
	cmd, wanted, err := planReplica(v, who, req)
	if err != nil {
		return err
	}
	share, _ := v.Share(req.GetShareId())
	if refusal := cmp.Or(v.CheckMethod("CreateReplica", "share_id", share), v.CheckNewReplica(share, cmd.GetCreateReplica().GetReplica())); refusal != nil {
		return refusal
	}
	if wanted, err = c.keepEncrypted(v, cmd, wanted); err != nil {
		return err
	}
	chosen, err := c.placer.try(wanted)
	if err == nil && cmd.GetCreateReplica().GetCompanion() != nil {
		_, err = c.placer.try(wanted.Beside(chosen))
	}
	return err
}

// createReplica places a replica, and proposes it. hasData means that its pool needs no room for it.
func (s *replicas) createReplica(ctx context.Context, req *tarnv1.CreateReplicaRequest, hasData bool) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	return record[*tarnv1.Replica](s.placeAndPropose(ctx, func(v *raftfsm.View) (*raftv1.Command, *schedule.Request, error) {
		if old, ok := v.Replica(req.GetId()); ok && who.MayWrite(old.GetProjectId()) {
			return nil, nil, repeatedCreate("replica", old, raftfsm.SameReplica(old, requestedReplica(req)))
		}
		cmd, place, err := planReplica(v, who, req)
		if err == nil {
			place.InPlace, err = place.InPlace || hasData, s.checkOffsiteBackup(ctx, v, req)
		}
		return cmd, place, err
	}))
}

// requestedReplica returns the new replica that req describes, not yet placed.
func requestedReplica(req *tarnv1.CreateReplicaRequest) *tarnv1.Replica {
	return &tarnv1.Replica{
		Id: req.GetId(), ShareId: req.GetShareId(), AvailabilityZone: req.GetAvailabilityZone(),
		Metadata: req.GetMetadata(), ManagedFrom: req.GetFromDataset(), Keep: req.GetKeep(), NoHistory: req.GetNoHistory(),
		Dataset: req.GetDataset(), Offsite: req.GetOffsite(),
	}
}

func planReplica(v *raftfsm.View, who gate.Caller, req *tarnv1.CreateReplicaRequest) (*raftv1.Command, *schedule.Request, error) {
	share, err := who.Share(v, req.GetShareId())
	if err != nil {
		return nil, nil, err
	}
	if share.GetIsSoftDeleted() {
		return nil, nil, gate.Refused(cause.Deleted, "share_id", "the share was deleted softly; `tarn share restore %s` brings it back", share.GetId())
	}
	if err := checkSubnet(v, share, req.GetAvailabilityZone()); err != nil {
		return nil, nil, err
	}
	siblings := v.ReplicasOfShare(share.GetId())
	active, err := activeOf(share, siblings)
	if err != nil {
		return nil, nil, err
	}
	verb := &raftv1.CreateReplica{Replica: requestedReplica(req), SnapshotInstanceIds: instanceIDs(v, share.GetId()), Replaces: req.GetReplaces()}
	// The copies of a group's members adopt the datasets that they find.
	verb.Replica.KeepsEarlier = (req.GetFromDataset() != "" || share.GetTree() != nil) && !req.GetPruneEarlier()
	if share.GetTree().GetContainer() {
		verb.Replica.Container, verb.Replica.Dataset, verb.Replica.ManagedFrom = cmp.Or(req.GetDataset(), req.GetFromDataset()), "", ""
	}
	if raftfsm.Mirrored(share) {
		if req.GetFromDataset() != "" {
			return nil, nil, v.CheckMethod("CreateReplica from_dataset", "from_dataset", share)
		}
		if refusal := v.CheckJoin(share, req.GetReplaces()); refusal != nil {
			return nil, nil, refusal
		}
		if req.GetReplaces() == "" {
			verb.Companion = &tarnv1.Replica{Id: newID(), ShareId: share.GetId()}
		}
		siblings = slices.DeleteFunc(siblings, func(r *tarnv1.Replica) bool {
			return r.GetId() == req.GetReplaces() || raftfsm.SlotOf(share, r.GetId()) == nil
		})
	} else if err := nameHeir(v, verb); err != nil {
		return nil, nil, err
	}
	onlyHost, err := placeOf(v, "only_host", req.GetOnlyHost(), cmp.Or(req.GetFromDataset(), req.GetDataset()))
	if err != nil {
		return nil, nil, err
	}
	verb.Replica.Offsite = settingsAt(v, share, onlyHost, req.GetOffsite())
	return &raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: verb}}, &schedule.Request{
		SizeGiB:          max(share.GetSizeGib(), share.GetPendingSizeGib()),
		ShareProto:       share.GetShareProto(),
		ExtraSpecs:       share.GetExtraSpecs(),
		ReplicationType:  share.GetReplicationType(),
		AvailabilityZone: req.GetAvailabilityZone(),
		OnlyHost:         onlyHost,
		Dataset:          req.GetDataset(),
		InPlace:          req.GetFromDataset() != "",
		Active:           &schedule.PoolRef{HostID: active.GetHostId(), Pool: active.GetPool()},
		Existing:         existingPlacements(siblings),
		OnePath:          raftfsm.HasOnePath(share) && !raftfsm.IsLocalCopy(verb.GetReplica()),
		Unreachable:      v.Unreachable(share),
	}, nil
}

// nameHeir marks a new replica as the one that a drain would make for the replica in verb.Replaces, if that is set.
func nameHeir(v *raftfsm.View, verb *raftv1.CreateReplica) error {
	old, _ := v.Replica(verb.GetReplaces())
	switch {
	case verb.GetReplaces() == "":
		return nil
	case old.GetShareId() != verb.GetReplica().GetShareId() || raftfsm.MayBeAway(old):
		return gate.Refused(cause.Conflict, "replaces", "has to be a replica of this share, and neither an off-site nor a local copy")
	}
	metadata := map[string]string{schedule.ReplacesKey: old.GetId()}
	maps.Copy(metadata, verb.GetReplica().GetMetadata())
	verb.Replaces, verb.Replica.Metadata, verb.Replica.Keep = "", metadata, cmp.Or(verb.GetReplica().GetKeep(), old.GetKeep())
	return nil
}

// activeOf returns the replica that a new one would follow.
func activeOf(share *tarnv1.Share, siblings []*tarnv1.Replica) (*tarnv1.Replica, error) {
	if share.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		return nil, gate.Refused(cause.Unsupported, "share_id", "the share has no replication_type; an operator can give it one: tarn share set %s --replication-type readable", share.GetId())
	}
	status := tarnv1.Status_STATUS_REPLICATION_CHANGE
	for _, r := range siblings {
		if raftfsm.CanBeCopied(r) {
			return r, nil
		}
		if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			status = raftfsm.ShownStatus(r)
		}
	}
	return nil, gate.Refused(cause.OfStatus(status), "share_id", "the share has no active replica that is available; wait for it, or repair it first")
}

func existingPlacements(siblings []*tarnv1.Replica) []schedule.Existing {
	out := make([]schedule.Existing, 0, len(siblings))
	for _, r := range siblings {
		out = append(out, schedule.Existing{HostID: r.GetHostId(), Pool: r.GetPool(), Zone: r.GetAvailabilityZone(), Local: raftfsm.IsLocalCopy(r)})
	}
	return out
}

// instanceIDs mints the id that each existing snapshot will have on a new replica.
func instanceIDs(v *raftfsm.View, shareID string) map[string]string {
	ids := map[string]string{}
	for snap := range v.SnapshotsOfShare(shareID) {
		ids[snap.GetId()] = newID()
	}
	return ids
}

func (s *replicas) respond(who gate.Caller, r *tarnv1.Replica, err error) (*tarnv1.Replica, error) {
	if err != nil {
		return nil, err
	}
	return s.replicaWithObservation(s.State.View(), who, r), nil
}

// GetReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) GetReplica(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Replica, error) {
	v, r, err := readOne(ctx, s.core, req, gate.Caller.Replica)
	if err != nil {
		return nil, err
	}
	out := s.replicaWithObservation(v, gate.From(ctx), r)
	if raftfsm.IsExtra(r) && gate.From(ctx).IsOperator() && s.checkLeading() == nil {
		out.PlacementWait = reconcile.PlacementWait(s.Policy, v, s.Soft.Snapshot(time.Now(), s.Leases), r)
	}
	return out, nil
}

// ListReplicas implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ListReplicas(ctx context.Context, req *tarnv1.ListReplicasRequest) (*tarnv1.ListReplicasResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	if err := checkFilters(v, who, req.GetHost(), req.GetAvailabilityZone()); err != nil {
		return nil, err
	}
	order := func(r *tarnv1.Replica) gate.Cursor { return byTime(r.GetCreatedAt(), r.GetId()) }
	found, next, total := list[*tarnv1.Replica]{listKey(who, req), replicasIn(v, who, req), v.Replica, s.replicaFilter(v, who, req), order}.
		page(&s.orders, window{limit: req.GetLimit(), token: req.GetPageToken()})
	out := &tarnv1.ListReplicasResponse{NextPageToken: next, Total: total}
	for _, r := range found {
		out.Replicas = append(out.Replicas, s.replicaWithObservation(v, who, r))
	}
	return out, nil
}

// replicasIn iterates over the smallest indexed set of replicas that covers the request. The caller
// still has to filter it.
func replicasIn(v *raftfsm.View, who gate.Caller, req *tarnv1.ListReplicasRequest) iter.Seq[*tarnv1.Replica] {
	if req.GetShareId() != "" {
		return slices.Values(v.ReplicasOfShare(req.GetShareId()))
	}
	shares := v.SharesOfProject(who.Project)
	switch _, byID := v.Host(req.GetHost()); {
	case len(req.GetShareIds()) > 0:
		shares = withIDs(req.GetShareIds(), v.Share)
	case req.GetAllProjects() && byID:
		return v.ReplicasOnHost(req.GetHost())
	case req.GetAllProjects():
		return v.Replicas()
	}
	return func(yield func(*tarnv1.Replica) bool) {
		for share := range shares {
			for _, r := range v.ReplicasOfShare(share.GetId()) {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// replicaFilter leaves out the replicas of a group's members, unless the request names the member.
func (c *core) replicaFilter(v *raftfsm.View, who gate.Caller, req *tarnv1.ListReplicasRequest) func(*tarnv1.Replica) bool {
	return func(r *tarnv1.Replica) bool {
		if (r.GetDataset() != "" || raftfsm.IsOffsite(r)) && req.GetShareId() == "" && len(req.GetShareIds()) == 0 {
			if share, _ := v.Share(r.GetShareId()); raftfsm.IsMember(share) {
				return false
			}
		}
		return who.MayWrite(r.GetProjectId()) && (req.GetAllProjects() || req.GetShareId() != "" || r.GetProjectId() == who.Project) &&
			onHost(r.GetHost(), r.GetHostId(), req.GetHost()) &&
			(req.GetReplicaState() == 0 || req.GetReplicaState() == raftfsm.ShownState(r)) &&
			(req.GetStatus() == 0 || req.GetStatus() == raftfsm.ShownStatus(r)) &&
			matches(req.GetAvailabilityZone(), r.GetAvailabilityZone()) && (!req.GetReceiving() || c.receiving(v, who, r))
	}
}

// receiving reports whether r is a copy that receives a stream. For a group, the members' streams count.
func (c *core) receiving(v *raftfsm.View, who gate.Caller, r *tarnv1.Replica) bool {
	if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
		return false
	}
	share, _ := v.Share(r.GetShareId())
	if seen := c.Soft.Contact(r).Replica; share.GetTree() == nil && (seen == nil || seen.Report.GetTransfer() == nil) {
		return false // this spares most replicas the costly test
	}
	return r.GetId() != share.GetFencing().GetOwnerReplicaId() && c.shownReplica(v, who, share, r).Observed.GetTransfer() != nil
}

// proposeFor proposes cmd if the caller may change the replica id, and returns that replica.
func (s *replicas) proposeFor(ctx context.Context, id string, cmd *raftv1.Command) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	r, err := record[*tarnv1.Replica](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		_, err := who.Replica(v, id)
		return cmd, err
	}))
	return s.respond(who, r, err)
}

// ResyncReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ResyncReplica(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Replica, error) {
	return s.proposeFor(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_ResyncReplica{
		ResyncReplica: &raftv1.ResyncReplica{Id: req.GetId()},
	}})
}

// ResetReplicaStatus implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ResetReplicaStatus(ctx context.Context, req *tarnv1.ResetStatusRequest) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	r, err := record[*tarnv1.Replica](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if _, err := who.Replica(v, req.GetId()); err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_ResetReplicaStatus{
			ResetReplicaStatus: &raftv1.ResetReplicaStatus{Id: req.GetId(), Status: req.GetStatus()},
		}}, nil
	}))
	return s.respond(who, r, err)
}

// ResetReplicaState implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ResetReplicaState(ctx context.Context, req *tarnv1.ResetReplicaStateRequest) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	r, err := record[*tarnv1.Replica](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		verb := &raftv1.ResetReplicaState{
			Id: req.GetId(), ReplicaState: req.GetReplicaState(), Hold: durationpb.New(s.HoldReset),
		}
		_, err := who.Replica(v, req.GetId())
		return &raftv1.Command{Verb: &raftv1.Command_ResetReplicaState{ResetReplicaState: verb}}, err
	}))
	return s.respond(who, r, err)
}

// SetReplicaMetadata implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) SetReplicaMetadata(ctx context.Context, req *tarnv1.SetMetadataRequest) (*tarnv1.Replica, error) {
	return s.proposeFor(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_UpdateReplicaMetadata{
		UpdateReplicaMetadata: &raftv1.UpdateReplicaMetadata{
			Id: req.GetId(), SetMetadata: req.GetMetadata(), ReplaceMetadata: req.GetReplace(),
		},
	}})
}

// UnsetReplicaMetadata implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) UnsetReplicaMetadata(ctx context.Context, req *tarnv1.UnsetMetadataRequest) (*tarnv1.Replica, error) {
	return s.proposeFor(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_UpdateReplicaMetadata{
		UpdateReplicaMetadata: &raftv1.UpdateReplicaMetadata{Id: req.GetId(), UnsetMetadata: req.GetKeys()},
	}})
}

// SetReplicaKeep implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) SetReplicaKeep(ctx context.Context, req *tarnv1.SetReplicaKeepRequest) (*tarnv1.Replica, error) {
	return s.proposeFor(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{
		SetReplicaKeep: &raftv1.SetReplicaKeep{Id: req.GetId(), Keep: req.GetKeep(), Now: req.GetNow(), FollowGroup: req.GetFollowGroup()},
	}})
}

// DeleteReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) DeleteReplica(ctx context.Context, req *tarnv1.DeleteReplicaRequest) (*tarnv1.Empty, error) {
	who, checks := gate.From(ctx), copyCheck{containerCheck: containerCheck{core: s.core, patience: deletionPatience}}
	defer checks.end()
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		r, err := who.Replica(v, req.GetId())
		if err == nil && !req.GetForce() && r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			err = checks.check(ctx, v, r)
		}
		return &raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
			Id: req.GetId(), ExpectedRevision: req.GetRevision(), Force: req.GetForce(),
		}}}, err
	}))
}

// ListReplicaExportLocations implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ListReplicaExportLocations(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.ListExportLocationsResponse, error) {
	v, r, err := readOne(ctx, s.core, req, gate.Caller.Replica)
	if err != nil {
		return nil, err
	}
	return &tarnv1.ListExportLocationsResponse{ExportLocations: visibleLocations(gate.From(ctx), v.ExpandReplica(r).GetExportLocations())}, nil
}
