package observe

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Following returns the observation of a replica, measured against the active replica ownerID. Its lag
// includes writes to the owner that are in no snapshot yet, which only the owner's host reports. It
// returns nil if nothing is known.
func (s *State) Following(rep *tarnv1.Replica, ownerID string, now time.Time) *tarnv1.ReplicaObservation {
	s.mu.Lock()
	r, owner, since := s.seen(rep.GetId()), s.seen(ownerID), s.since
	s.mu.Unlock()
	o := &tarnv1.ReplicaObservation{LagBytes: -1}
	if r != nil {
		o = r.Observation(now)
		o.Writable = o.GetWritable() && now.Sub(r.At) <= 2*s.cfg.ReportInterval
	}
	if ownerID == "" || rep.GetId() == ownerID {
		return orNil(o, r)
	}
	if synced := rep.GetOffsite().GetSyncedAt(); o.GetLag() == nil && synced != nil {
		at := synced.AsTime() // the log's time may be an hour older than the last report's
		if r != nil && !r.asOwner {
			at = later(at, r.equalAt)
		}
		o.Lag = durationpb.New(max(0, now.Sub(at)))
	}
	if o.GetLag() == nil {
		setMinimumLag(o, rep, r, since, now)
	}
	if o.LagBytes = -1; owner != nil {
		s.compare(o, r, owner, now)
	}
	return orNil(o, r)
}

// orNil returns o, or nil if there is neither a report nor a known lag.
func orNil(o *tarnv1.ReplicaObservation, r *ReplicaSeen) *tarnv1.ReplicaObservation {
	if r == nil && o.GetLag() == nil && o.GetLagBytes() < 0 {
		return nil
	}
	return o
}

// setMinimumLag sets a lower bound as the lag of a secondary that reports none. A replica that has
// never been complete gets no lag.
func setMinimumLag(o *tarnv1.ReplicaObservation, rep *tarnv1.Replica, r *ReplicaSeen, led, now time.Time) {
	if since := behindSince(rep, r, led); rep.GetLaunchedAt() != nil && !since.IsZero() {
		o.Lag, o.LagIsMinimum = durationpb.New(max(0, now.Sub(since))), true
	}
}

// behindSince returns the latest time at which a secondary can have matched the active replica. Only a
// transfer advances it. A new leader takes it from the log, or else uses led, the start of its
// leadership.
func behindSince(rep *tarnv1.Replica, r *ReplicaSeen, led time.Time) time.Time {
	switch state := rep.GetReplicaState(); {
	case state < tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		return time.Time{}
	// A former owner that is out of sync may have taken writes after the new owner took over.
	case r != nil && !r.equalAt.IsZero() && (!r.asOwner || state == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC):
		return r.equalAt
	case state == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		return led
	case rep.GetBehindSince() == nil: // the log is older than command version 8
		return rep.GetUpdatedAt().AsTime()
	}
	return later(rep.GetBehindSince().AsTime(), rep.GetHeadCreatedAt().AsTime())
}

// BehindFor returns a lower bound of how long a secondary has been behind.
func (s *Snapshot) BehindFor(rep *tarnv1.Replica) time.Duration {
	return max(0, s.Now.Sub(behindSince(rep, s.Replica(rep), s.Since)))
}

// compare sets in o the bytes and snapshots by which the secondary r trails the owner's last report.
// It sets the lag to 0 if r has everything and the owner is idle.
func (s *State) compare(o *tarnv1.ReplicaObservation, r, owner *ReplicaSeen, now time.Time) {
	copied := &tarnv1.ReplicaReport{}
	if r != nil {
		copied = r.Report
	}
	bytes, snapshots := owner.aheadOf(copied)
	if bytes == 0 && !s.fresh(owner, now) {
		bytes = -1 // it had everything, but later writes are unknown
	}
	o.LagBytes = bytes
	if bytes == 0 && owner.Report.GetIdle() && o.GetLag() != nil && s.fresh(r, now) {
		o.Lag, o.LagIsMinimum = durationpb.New(0), false
	}
	if copied.GetHeadGuid() != owner.Report.GetHeadGuid() {
		o.LagSnapshots = max(o.GetLagSnapshots(), snapshots, 1)
	}
}

// fresh reports whether a replica's report is within the TTL and from the agent's current session.
func (s *State) fresh(r *ReplicaSeen, now time.Time) bool {
	return r != nil && !r.Stale && now.Sub(r.At) <= s.cfg.TTL
}

// Silent reports whether a host has not reported for longer than the TTL. A host that has not reported
// to this leader yet is allowed twice the TTL.
func (s *State) Silent(hostID string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.hosts[hostID]; h != nil {
		return now.Sub(h.At) > s.cfg.TTL
	}
	return !s.since.IsZero() && now.Sub(s.since) > 2*s.cfg.TTL
}
