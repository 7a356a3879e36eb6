package api

import (
	"context"
	"path"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/hostpool"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ListUnknownReplicas implements tarnv1connect.ReplicaServiceHandler. It lists first the replicas that
// block a share until an operator decides, then the other orphans that hosts report, and last those
// with a pending purge order.
func (s *replicas) ListUnknownReplicas(ctx context.Context, req *tarnv1.ListUnknownReplicasRequest) (*tarnv1.ListUnknownReplicasResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ListUnknownReplicasResponse{SilentHosts: s.unreportedHosts(v)}
	listed := map[string]bool{}
	for share := range v.Shares() {
		for _, u := range share.GetFencing().GetUnknownReplicas() {
			listed[u.GetReplicaId()+" "+u.GetHostId()] = true
			if matches(req.GetShareId(), u.GetShareId()) {
				out.UnknownReplicas = append(out.UnknownReplicas, withHostName(v, u))
			}
		}
	}
	for u := range reconcile.Unknown(v, s.Soft.Snapshot(time.Now(), nil)) {
		if !listed[u.GetReplicaId()+" "+u.GetHostId()] && !problem.HasPurgeOrder(v, u, u.GetHostId()) && matches(req.GetShareId(), u.GetShareId()) {
			out.UnknownReplicas = append(out.UnknownReplicas, u)
		}
	}
	for o := range v.Removals() {
		if matches(req.GetShareId(), o.GetShareId()) {
			out.UnknownReplicas = append(out.UnknownReplicas, s.describePurge(v, o))
		}
	}
	return out, nil
}

// describePurge returns the unknown replica that a purge order refers to, with the last error that its
// host reported.
func (s *replicas) describePurge(v *raftfsm.View, o *tarnv1.PurgeOrder) *tarnv1.UnknownReplica {
	u := &tarnv1.UnknownReplica{
		ReplicaId: o.GetReplicaId(), ShareId: o.GetShareId(), HostId: o.GetHostId(), Pool: o.GetPool(), Epoch: o.GetEpoch(), Purge: proto.CloneOf(o),
	}
	if seen := s.Soft.Contact(&tarnv1.Replica{Id: o.GetReplicaId(), HostId: o.GetHostId()}); seen.Replica != nil {
		u.UsedBytes, u.Purge.Error = seen.Replica.Report.GetUsedBytes(), seen.Replica.Report.GetError().GetMessage()
	}
	return withHostName(v, u)
}

// withHostName returns a copy of stored with the field Host filled in.
func withHostName(v *raftfsm.View, stored *tarnv1.UnknownReplica) *tarnv1.UnknownReplica {
	u := proto.CloneOf(stored)
	if h, ok := v.Host(u.GetHostId()); ok {
		u.Host = h.GetName() + "@" + h.GetBackend() + "#" + u.GetPool()
	}
	return u
}

// findOrphan returns the dataset that a host reports for a replica that no longer exists.
func (s *replicas) findOrphan(v *raftfsm.View, replicaID string) (*tarnv1.UnknownReplica, error) {
	for u := range reconcile.Unknown(v, s.Soft.Snapshot(time.Now(), nil)) {
		if u.GetReplicaId() == replicaID {
			return u, nil
		}
	}
	err := &raftfsm.Error{Code: raftfsm.NotFound, Field: "replica_id", Message: "no host tells of data of a replica " + replicaID + " that is none any more"}
	if silent := s.unreportedHosts(v); len(silent) > 0 {
		err.Message += "; not told yet what they have: " + strings.Join(silent, ", ")
	}
	return nil, err
}

// checkNotNewer refuses data whose epoch is above that of their share in a restored state. The share
// is about to record them and wait for an operator's decision.
func checkNotNewer(v *raftfsm.View, shareID string, epoch uint64) error {
	if share, ok := v.Share(shareID); ok && epoch > share.GetFencing().GetEpoch() {
		return gate.Refused(cause.NeedsDecision, "replica_id", "its data are newer than the control plane's records of share %s: `tarn share show %s` says what has to be decided first", shareID, shareID)
	}
	return nil
}

// findAdoptable returns the unknown replica with this id if it can become a replica again: either a
// restored share waits for a decision about it, or it is an orphan of an existing share.
func (s *replicas) findAdoptable(v *raftfsm.View, replicaID string) (*tarnv1.UnknownReplica, error) {
	if _, u, err := findUndecided(v, replicaID); err == nil {
		return u, nil
	}
	u, err := s.findOrphan(v, replicaID)
	if err != nil {
		return nil, err
	}
	if err := checkNotNewer(v, u.GetShareId(), u.GetEpoch()); err != nil {
		return nil, err
	}
	if _, ok := v.Share(u.GetShareId()); !ok && !u.GetPrimary() {
		return nil, gate.Refused(cause.NotFound, "replica_id", "its share %s does not exist any more, or is another cluster's: `tarn recover %s --from %s` brings the data back",
			u.GetShareId(), display.ShellWord(u.GetDataset()), hostpool.Host(withHostName(v, u).GetHost()))
	} else if !ok {
		return nil, gate.Refused(cause.NotFound, "replica_id", "its share %s does not exist any more: purge the data, or adopt them as a new share: rename dataset %s on its host, remove its tarn: properties, and `tarn share manage` it",
			u.GetShareId(), u.GetDataset())
	}
	return u, nil
}

// findUndecided returns the unknown replica with this id that is recorded in a share's fencing state,
// and that share.
func findUndecided(v *raftfsm.View, replicaID string) (*tarnv1.Share, *tarnv1.UnknownReplica, error) {
	for share := range v.Shares() {
		for _, u := range share.GetFencing().GetUnknownReplicas() {
			if u.GetReplicaId() == replicaID {
				return share, u, nil
			}
		}
	}
	return nil, nil, gate.Refused(cause.Conflict, "replica_id", "no share waits for a decision about replica %s: tarn replica unknown list shows which there are", replicaID)
}

// AdoptUnknownReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) AdoptUnknownReplica(ctx context.Context, req *tarnv1.UnknownReplicaRequest) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	made, err := record[*tarnv1.Replica](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		u, err := s.findAdoptable(v, req.GetReplicaId())
		if err != nil {
			return nil, err
		}
		found := &tarnv1.Replica{Id: u.GetReplicaId(), ShareId: u.GetShareId(), HostId: u.GetHostId(), Pool: u.GetPool()}
		if share, _ := v.Share(u.GetShareId()); share.GetInPlace() {
			found.Dataset = u.GetDataset()
		}
		return &raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
			Replica: found, SnapshotInstanceIds: instanceIDs(v, u.GetShareId()),
		}}}, nil
	}))
	return s.respond(who, made, err)
}

// DismissUnknownReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) DismissUnknownReplica(ctx context.Context, req *tarnv1.UnknownReplicaRequest) (*tarnv1.Share, error) {
	who := gate.From(ctx)
	share, err := record[*tarnv1.Share](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		share, _, err := findUndecided(v, req.GetReplicaId())
		if err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_DismissUnknownReplica{DismissUnknownReplica: &raftv1.DismissUnknownReplica{
			ShareId: share.GetId(), ReplicaId: req.GetReplicaId(),
		}}}, nil
	}))
	if err != nil {
		return nil, err
	}
	s.Logger.Warn("a share goes on without a replica that has newer data", "by", who.Actor(), "share", share.GetId(), "replica", req.GetReplicaId())
	return s.shareDetail(s.State.View(), who, share), nil
}

// PurgeUnknownReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) PurgeUnknownReplica(ctx context.Context, req *tarnv1.PurgeUnknownReplicaRequest) (*tarnv1.UnknownReplica, error) {
	who := gate.From(ctx)
	order, err := record[*tarnv1.PurgeOrder](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		order, stands := v.Removal(req.GetReplicaId())
		if !stands {
			u, err := s.findOrphan(v, req.GetReplicaId())
			if err != nil {
				return nil, err
			}
			order = &tarnv1.PurgeOrder{HostId: u.GetHostId(), Pool: u.GetPool(), ShareId: u.GetShareId(), ReplicaId: u.GetReplicaId(), Epoch: u.GetEpoch()}
			if path.Base(u.GetDataset()) != u.GetReplicaId() { // it is in place
				order.Dataset = u.GetDataset()
			}
		}
		if err := checkNotNewer(v, order.GetShareId(), order.GetEpoch()); err != nil {
			return nil, err
		}
		order = proto.CloneOf(order)
		order.Reason = req.GetReason()
		return &raftv1.Command{Verb: &raftv1.Command_PurgeUnknownReplica{PurgeUnknownReplica: &raftv1.PurgeUnknownReplica{Order: order}}}, nil
	}))
	if err != nil {
		return nil, err
	}
	s.Logger.Warn("data of a former replica may be destroyed", "by", who.Actor(), "host", order.GetHostId(), "replica", order.GetReplicaId(), "reason", req.GetReason())
	return s.describePurge(s.State.View(), order), nil
}
