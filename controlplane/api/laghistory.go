package api

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/problem"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// monitoring is MonitoringService.
type monitoring struct {
	*core
	// nodeTargets maps the id of each other node to the *tarnv1.ScrapeTarget that it last named.
	nodeTargets sync.Map
}

// GetLagHistory implements tarnv1connect.MonitoringServiceHandler.
func (s *monitoring) GetLagHistory(ctx context.Context, req *tarnv1.GetLagHistoryRequest) (*tarnv1.LagHistory, error) {
	if err := s.checkLeading(); err != nil {
		return nil, err
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	share, err := gate.From(ctx).ReadableShare(v, req.GetShareId())
	if err != nil {
		return nil, err
	}
	replicas := v.ReplicasOfShare(share.GetId())
	since, interval, points := s.Soft.Lags().Of(replicas)
	out := &tarnv1.LagHistory{Interval: durationpb.New(interval), Rpo: durationpb.New(assignment.RPO(share))}
	if !since.IsZero() {
		out.Since = timestamppb.New(since)
	}
	for i, r := range replicas {
		secondary := raftfsm.Mirrored(share) || r.GetId() != share.GetFencing().GetOwnerReplicaId()
		if secondary || slices.ContainsFunc(points[i], func(p *tarnv1.LagPoint) bool { return p.GetLag() != nil }) {
			out.Replicas = append(out.Replicas, &tarnv1.ReplicaLagHistory{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Points: points[i]})
		}
	}
	return out, nil
}

// RecordLags adds the lag of every replica at now to the leader's lag history.
func RecordLags(v *raftfsm.View, soft *observe.State, now time.Time) {
	shares := sharesToSample(v, soft, now)
	soft.Lags().Record(now, func(yield func(string, *tarnv1.ReplicaObservation) bool) {
		for id := range shares {
			s, _ := v.Share(id)
			for _, r := range v.ReplicasOfShare(s.GetId()) {
				var seen *tarnv1.ReplicaObservation
				if !problem.Filling(s, r) {
					seen = soft.Of(s, r, now)
				}
				if !yield(r.GetId(), seen) {
					return
				}
			}
		}
	})
}

// maxUnheard limits the shares that a new leader samples before their hosts are due to report. It has leases to renew.
const maxUnheard = 1000

// sharesToSample returns the shares that have a lag, a new report or a late host. It forgets deleted replicas.
func sharesToSample(v *raftfsm.View, soft *observe.State, now time.Time) map[string]bool {
	shares, replicas := map[string]bool{}, soft.TakeUnsampled()
	maps.Copy(replicas, soft.Lags().Moving())
	for id := range replicas {
		if r, ok := v.Replica(id); ok {
			shares[r.GetShareId()] = true
		} else {
			soft.Lags().Forget(id)
		}
	}
	heard := soft.Snapshot(now, nil)
	for h := range v.Hosts() {
		if heard.Late(h.GetId()) || heard.Hosts[h.GetId()] == nil && len(shares) < maxUnheard {
			for r := range v.ReplicasOnHost(h.GetId()) {
				shares[r.GetShareId()] = true
			}
		}
	}
	return shares
}
