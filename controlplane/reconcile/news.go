package reconcile

import (
	"iter"
	"maps"
	"slices"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// lastRound is what a round has looked at. The zero value has seen nothing.
type lastRound struct {
	index    uint64
	observed *observe.Snapshot
	// promoting shares are looked at in each round: they wait for clocks and for each other.
	promoting []string
}

// roundOver notes a round over the shares in news.
func roundOver(view *raftfsm.View, observed *observe.Snapshot, news map[string]bool) lastRound {
	l := lastRound{index: view.Index(), observed: observed}
	for share := range sharesIn(view, news) {
		if f := share.GetFencing(); f.GetPreparing() != nil || f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
			l.promoting = append(l.promoting, share.GetId())
		}
	}
	return l
}

// sharesIn yields the shares in news by id, and all if it is nil.
func sharesIn(view *raftfsm.View, news map[string]bool) iter.Seq[*tarnv1.Share] {
	if news == nil {
		return view.Shares()
	}
	var shares []*tarnv1.Share
	for _, id := range slices.Sorted(maps.Keys(news)) {
		if share, ok := view.Share(id); ok {
			shares = append(shares, share)
		}
	}
	return slices.Values(shares)
}

// news returns the shares whose records or reports have changed since the round, and those that
// are being promoted. It returns nil if any share may be concerned.
func (l lastRound) news(view *raftfsm.View, observed *observe.Snapshot) map[string]bool {
	if l.observed == nil {
		return nil
	}
	changes, complete := view.Changes(l.index)
	if !complete {
		return nil
	}
	shares := map[string]bool{}
	for _, id := range l.promoting {
		shares[id] = true
	}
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
