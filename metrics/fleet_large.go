package metrics

import (
	"cmp"
	"slices"
)

// emitTotals emits the counts that include the shares without series of their own.
func (f *Fleet) emitTotals(to scrape) {
	type key struct{ zone, label string }
	states, reasons := map[key]int{}, map[key]int{}
	for _, r := range f.Replicas {
		if r.Single {
			continue
		}
		if states[key{r.Zone, r.State}]++; r.Reason != "" {
			reasons[key{r.Zone, r.Reason}]++
		}
	}
	for k, n := range states {
		to.gauge("tarn_replicas", "Replicas of replicated shares; absent if none.", float64(n), "zone", k.zone, "state", k.label)
	}
	for k, n := range reasons {
		to.gauge("tarn_replicas_behind", "Copies that are beyond their RPO or out of sync; absent if none.", float64(n), "zone", k.zone, "reason", k.label)
	}
}

// urgency decides which shares keep their series in a large fleet.
type urgency int

const (
	healthy urgency = iota
	// explained is trouble that comes in masses and has a known cause: a dead host, a failover, a new copy.
	explained
	unexplained
	twoWriters
)

// keepTroubled leaves only up to MaxShares shares in trouble, if the fleet has more shares than that. It returns how
// many in trouble it has removed.
func (f *Fleet) keepTroubled() (omitted int) {
	if f.MaxShares == 0 || len(f.Shares) <= f.MaxShares {
		return 0
	}
	of := f.urgencies()
	f.Shares = slices.DeleteFunc(f.Shares, func(s ShareSample) bool { return of[s.Share] == healthy })
	slices.SortStableFunc(f.Shares, func(a, b ShareSample) int { return cmp.Compare(of[b.Share], of[a.Share]) })
	kept := min(len(f.Shares), f.MaxShares)
	for _, s := range f.Shares[kept:] {
		delete(of, s.Share)
	}
	omitted, f.Shares = len(f.Shares)-kept, f.Shares[:kept]
	f.Replicas = slices.DeleteFunc(f.Replicas, func(r ReplicaSample) bool { return of[r.Share] == healthy })
	return omitted
}

// urgencies returns the urgency of each share in trouble.
func (f *Fleet) urgencies() map[string]urgency {
	of, down := map[string]urgency{}, map[string]bool{}
	for _, h := range f.Hosts {
		down[h.Host] = !h.Up
	}
	for _, s := range f.Shares {
		switch fails := s.Served == 0 || s.Served != 1 && len(s.Writers) == 0 || s.Unknown > 0 || s.FailoverBlocked; {
		case len(s.Writers) > 1:
			of[s.Share] = twoWriters
		case fails && !down[s.PrimaryHost]:
			of[s.Share] = unexplained
		case fails || s.Losses > 0:
			of[s.Share] = explained
		}
	}
	for _, r := range f.Replicas {
		switch r.Reason {
		case "":
		case "host_down", "source_down", "first_transfer":
			of[r.Share] = max(of[r.Share], explained)
		default:
			of[r.Share] = max(of[r.Share], unexplained)
		}
	}
	return of
}
