package reconcile

import (
	"errors"
	"fmt"
	"slices"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// replenish adds a replica to a share that has fewer than tarn:replicas asks for.
func (r *round) replenish(s *shareFacts) {
	if !r.lacksReplicas(s) {
		return
	}
	if place, err := r.placeWanted(s); err == nil { // on error, Shortfalls reports the reason
		r.addReplica(s.Share, place, &tarnv1.Replica{})
	}
}

// lacksReplicas reports whether an available share has fewer replicas than tarn:replicas asks for. A
// replica that is being deleted still counts, since it occupies its pool and its quota.
func (r *round) lacksReplicas(s *shareFacts) bool {
	if raftfsm.Mirrored(s.Share) && len(s.replicas) > 1 {
		return false // replicas come in pairs, so wait until both deleted ones are gone
	}
	return len(s.atHome()) < raftfsm.WantedReplicas(s.Share) && !s.GetIsSoftDeleted() && MayBeWritten(s.Share) &&
		r.view.ShareStatus(s.Share) == tarnv1.Status_STATUS_AVAILABLE
}

var errNoZone = errors.New("no pool in another zone can take one")

// placeWanted finds a pool in a zone where the share has no replica.
func (r *round) placeWanted(s *shareFacts) (schedule.Placement, error) {
	if err := r.view.CheckReplicaQuota(s.Share); err != nil {
		return schedule.Placement{}, fmt.Errorf("the project has no room for one: %w", err)
	}
	place, err := schedule.Place(r.placementRequest(s.Share, ""), r.inventory())
	if err == nil && raftfsm.Mirrored(s.Share) {
		_, err = r.placeCompanion(s.Share, place)
		return place, err
	}
	if err != nil || slices.ContainsFunc(s.replicas, func(rep *tarnv1.Replica) bool { return rep.GetAvailabilityZone() == place.Zone }) {
		return schedule.Placement{}, errNoZone
	}
	return place, nil
}

// Shortfalls returns a function that explains why a share cannot get the replicas that tarn:replicas
// asks for. The function returns nil if the share has them or is about to get them.
func Shortfalls(view *raftfsm.View, observed *observe.Snapshot) func(*tarnv1.Share) error {
	r := &round{view: view, obs: observed, now: observed.Now}
	return func(share *tarnv1.Share) error {
		if s := r.facts(share); r.lacksReplicas(s) {
			_, err := r.placeWanted(s)
			return err
		}
		return nil
	}
}
