package reconcile

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// lastRound is the state that one round passes to the next. With the zero value the next round visits
// all shares.
type lastRound struct {
	index uint64
	// at is when it began, and allHostsAt when the last one began that checked all hosts.
	at, allHostsAt time.Time
	// promoting lists the shares under promotion. Every round visits them, because they wait for
	// timeouts and for each other.
	promoting []string
	// queued lists, by the owner's host, the shares that wait for their turn to be promoted by a
	// drain.
	queued map[string][]string
}

// note stores the results of round r for the next one.
func (l *lastRound) note(r *round) {
	l.index, l.at, l.promoting = r.view.Index(), r.now, nil
	if r.hostsSince.IsZero() {
		l.allHostsAt = r.now
	}
	for _, share := range r.promotingShares() {
		l.promoting = append(l.promoting, share.GetId())
	}
	if r.news == nil {
		l.queued = map[string][]string{}
	}
	for host, shares := range r.queued {
		l.queued[host] = append(l.queued[host], shares...)
	}
}

// promotingShares returns the shares that are being promoted. r.news always contains all of them.
func (r *round) promotingShares() (shares []*tarnv1.Share) {
	for share := range sharesIn(r.view, r.news) {
		if f := share.GetFencing(); f.GetPreparing() != nil || f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
			shares = append(shares, share)
		}
	}
	return shares
}

// sharesIn yields the shares in news in the order of their ids, or all shares if news is nil.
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

// news returns the shares that the next round has to visit: those whose records or reports have
// changed, those being promoted, and the first stopsAtOnce shares of each drain queue, which it
// dequeues. It returns nil if all shares have to be visited.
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

// hostsToCheck yields the hosts of round.hostsSince, in the order of their ids.
func (r *round) hostsToCheck() iter.Seq[*tarnv1.Host] {
	if r.hostsSince.IsZero() {
		return r.view.Hosts()
	}
	var hosts []*tarnv1.Host
	for id, seen := range r.obs.Hosts {
		if seen.At.Before(r.hostsSince) {
			continue
		}
		if h, ok := r.view.Host(id); ok {
			hosts = append(hosts, h)
		}
	}
	slices.SortFunc(hosts, func(a, b *tarnv1.Host) int { return strings.Compare(a.GetId(), b.GetId()) })
	return slices.Values(hosts)
}
