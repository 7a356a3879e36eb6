package reconcile

import (
	"iter"
	"maps"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// lastRound is what a round has looked at. The zero value has seen nothing.
type lastRound struct {
	index uint64
	// promoting shares are looked at in each round: they wait for clocks and for each other.
	promoting []string
	// queued are the shares that a drain would promote if it were their turn, by the owner's host.
	queued map[string][]string
}

// note remembers a round.
func (l *lastRound) note(r *round) {
	l.index, l.promoting = r.view.Index(), nil
	for _, share := range r.promoting() {
		l.promoting = append(l.promoting, share.GetId())
	}
	if r.news == nil {
		l.queued = map[string][]string{}
	}
	for host, shares := range r.queued {
		l.queued[host] = append(l.queued[host], shares...)
	}
}

// promoting returns the shares that are being promoted. A round's news have all of those.
func (r *round) promoting() (shares []*tarnv1.Share) {
	for share := range sharesIn(r.view, r.news) {
		if f := share.GetFencing(); f.GetPreparing() != nil || f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
			shares = append(shares, share)
		}
	}
	return shares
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
// are being promoted. It adds the next of each queue, and takes them out of it. It returns nil if
// any share may be concerned.
func (l *lastRound) news(view *raftfsm.View, reported map[string]struct{}) map[string]bool {
	if l.queued == nil {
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
	for id := range reported {
		replica, _ := view.Replica(id)
		shares[replica.GetShareId()] = true
	}
	for host, queue := range l.queued {
		next := min(len(queue), stopsAtOnce)
		for _, id := range queue[:next] {
			shares[id] = true
		}
		l.queued[host] = queue[next:]
	}
	return shares
}
