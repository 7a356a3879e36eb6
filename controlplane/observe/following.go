package observe

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Following returns the observation of a replica that copies the replica ownerID. Its lag
// includes what was written to the owner and is in no snapshot yet; only the owner's host reports
// that. It returns nil if nothing is known.
func (s *State) Following(rep *tarnv1.Replica, ownerID string, now time.Time) *tarnv1.ReplicaObservation {
	s.mu.Lock()
	r, owner, since := s.replicas.get(rep.GetId()), s.replicas.get(ownerID), s.since
	s.mu.Unlock()
	o := &tarnv1.ReplicaObservation{LagBytes: -1}
	if r != nil {
		o = r.Observation(now)
		o.Writable = o.GetWritable() && now.Sub(r.At) <= 2*s.cfg.ReportInterval
	}
	if ownerID == "" || rep.GetId() == ownerID {
		return orNil(o, r)
	}
	if o.GetLag() == nil {
		minimalLag(o, rep, r, since, now)
	}
	if o.LagBytes = -1; owner != nil {
		s.compare(o, r, owner, now)
	}
	return orNil(o, r)
}

// orNil returns nil for an observation without anything in it.
func orNil(o *tarnv1.ReplicaObservation, r *ReplicaSeen) *tarnv1.ReplicaObservation {
	if r == nil && o.GetLag() == nil && o.GetLagBytes() < 0 {
		return nil
	}
	return o
}

// minimalLag sets the lag of a copy that reports none. A replica that was never complete has no lag.
func minimalLag(o *tarnv1.ReplicaObservation, rep *tarnv1.Replica, r *ReplicaSeen, led, now time.Time) {
	if since := behindSince(rep, r, led); rep.GetLaunchedAt() != nil && !since.IsZero() {
		o.Lag, o.LagIsMinimum = durationpb.New(max(0, now.Sub(since))), true
	}
}

// behindSince is the latest moment at which a copy can have been equal to the share. It moves only
// with a transfer. A new leader has it from the log, or else takes its own beginning, led.
func behindSince(rep *tarnv1.Replica, r *ReplicaSeen, led time.Time) time.Time {
	switch state := rep.GetReplicaState(); {
	case state < tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		return time.Time{}
	// A former owner that is out of sync may have taken writes after the share went on elsewhere.
	case r != nil && !r.equalAt.IsZero() && (!r.asOwner || state == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC):
		return r.equalAt
	case state == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		return led
	case rep.GetBehindSince() == nil: // the log is older than command version 8
		return rep.GetUpdatedAt().AsTime()
	}
	return later(rep.GetBehindSince().AsTime(), rep.GetHeadCreatedAt().AsTime())
}

// BehindFor returns for how long a copy has been behind, at the least.
func (s *Snapshot) BehindFor(rep *tarnv1.Replica) time.Duration {
	return max(0, s.Now.Sub(behindSince(rep, s.Replica(rep), s.Since)))
}

// compare says what a copy lacks of what its owner's host told last.
func (s *State) compare(o *tarnv1.ReplicaObservation, r, owner *ReplicaSeen, now time.Time) {
	copied := &tarnv1.ReplicaReport{}
	if r != nil {
		copied = r.Report
	}
	bytes, snapshots := owner.aheadOf(copied)
	if bytes == 0 && !s.fresh(owner, now) {
		bytes = -1 // it had everything; nobody knows what was written since
	}
	o.LagBytes = bytes
	if bytes == 0 && owner.Report.GetIdle() && o.GetLag() != nil && s.fresh(r, now) {
		o.Lag, o.LagIsMinimum = durationpb.New(0), false
	}
	if copied.GetHeadGuid() != owner.Report.GetHeadGuid() {
		o.LagSnapshots = max(o.GetLagSnapshots(), snapshots, 1)
	}
}

// fresh reports that what was heard of a replica is of now.
func (s *State) fresh(r *ReplicaSeen, now time.Time) bool {
	return r != nil && !r.Stale && now.Sub(r.At) <= s.cfg.TTL
}

// Silent reports that a host has been silent for longer than the TTL. A host that has not
// reported since this node began to lead has twice the TTL.
func (s *State) Silent(hostID string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.hosts[hostID]; h != nil {
		return now.Sub(h.At) > s.cfg.TTL
	}
	return !s.since.IsZero() && now.Sub(s.since) > 2*s.cfg.TTL
}
