package reconcile

import (
	"tarn/controlplane/observe"
	"tarn/raftfsm"
)

// lastRound is what a round has looked at. The zero value has seen nothing.
type lastRound struct {
	index    uint64
	observed *observe.Snapshot
}

// news returns the shares whose records or reports have changed since the round. It returns nil
// if any share may be concerned.
func (l lastRound) news(view *raftfsm.View, observed *observe.Snapshot) map[string]bool {
	if l.observed == nil {
		return nil
	}
	changes, complete := view.Changes(l.index)
	if !complete {
		return nil
	}
	shares := map[string]bool{}
	for _, c := range changes {
		if c.Kind == raftfsm.KindHost {
			return nil
		}
		shares[c.ShareID] = true
	}
	for id, seen := range observed.Replicas {
		if l.observed.Replicas[id] != seen {
			replica, _ := view.Replica(id)
			shares[replica.GetShareId()] = true
		}
	}
	return shares
}
