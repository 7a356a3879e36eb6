package observe

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Of returns the observation of a replica of the share; nil if nothing is known.
func (s *State) Of(share *tarnv1.Share, rep *tarnv1.Replica, now time.Time) *tarnv1.ReplicaObservation {
	if share.GetMirror() == nil {
		return s.Following(rep, share.GetFencing().GetOwnerReplicaId(), now)
	}
	o := s.Following(rep, "", now)
	lag, known := s.backlogAge(share.GetMirror(), rep.GetId(), now)
	if !known {
		return o
	}
	if o == nil {
		o = &tarnv1.ReplicaObservation{}
	}
	if o.Lag, o.LagBytes = durationpb.New(lag), 0; lag > 0 {
		o.LagBytes = -1
	}
	return o
}

// backlogAge returns the lag of a writable share's replica: the age of the oldest backlog that another
// brick has for it. It is unknown while no other brick reports.
func (s *State) backlogAge(m *tarnv1.Mirror, replicaID string, now time.Time) (age time.Duration, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range m.GetSlots() {
		peer := s.seen(slot.GetReplicaId())
		if slot.GetReplicaId() == replicaID || !s.fresh(peer, now) || !peer.Report.GetMirror().GetBrickRunning() {
			continue
		}
		known = true
		if b := BacklogFor(peer.Report, replicaID); b != nil {
			age = max(age, b.GetAge().AsDuration()+now.Sub(peer.At), time.Millisecond)
		}
	}
	return age, known
}

// BacklogFor returns the writes that the reporting brick has and the given replica lacks, or nil.
func BacklogFor(report *tarnv1.ReplicaReport, replicaID string) *tarnv1.Backlog {
	for _, b := range report.GetMirror().GetBacklogs() {
		if b.GetReplicaId() == replicaID {
			return b
		}
	}
	return nil
}
