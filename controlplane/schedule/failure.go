package schedule

import (
	"fmt"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// Failure is the error of Place if no pool fits.
type Failure struct {
	// Refusals has one entry for each pool, sorted by name, with the first filter that refused
	// the pool. It is nil in the result of Brief.
	Refusals []*tarnv1.PoolRefusal

	// counts holds the number of refused pools by filter; it is set only by Brief.
	counts map[string]int32
}

// filters returns the names of all filters in the order in which they run, each with a phrase that
// describes the pools that it refuses.
func filters() [][2]string {
	return [][2]string{
		{FilterOnlyHost, "elsewhere than asked for"},
		{FilterState, "not taking new replicas"},
		{FilterZone, "in another zone"},
		{FilterNetwork, "outside of the share's network"},
		{FilterDomain, "in another replication domain"},
		{FilterOnePerPool, "with a replica of the share already"},
		{FilterCapabilities, "without what the share type asks for"},
		{FilterCapacity, "without room for it"},
		{FilterSnapshot, "out of reach of the snapshot"},
	}
}

// Counts returns how many pools each filter refused.
func (f *Failure) Counts() map[string]int32 {
	if f.counts != nil {
		return f.counts
	}
	counts := map[string]int32{}
	for _, r := range f.Refusals {
		counts[r.GetFilter()]++
	}
	return counts
}

// Brief returns the failure without the pools, for callers that may not know them.
func (f *Failure) Brief() *Failure { return &Failure{counts: f.Counts()} }

// Error sums the refusals up in one sentence.
func (f *Failure) Error() string {
	if len(f.Refusals) == 1 {
		r := f.Refusals[0]
		return fmt.Sprintf("no pool can take it: %s: %s", r.GetPool(), r.GetReason())
	}
	var parts []string
	total, counts := int32(0), f.Counts()
	for _, filter := range filters() {
		if n := counts[filter[0]]; n > 0 {
			total += n
			if f.counts != nil {
				parts = append(parts, fmt.Sprintf("%d %s %s", n, map[bool]string{true: "is", false: "are"}[n == 1], filter[1]))
			} else {
				parts = append(parts, fmt.Sprintf("%d by %s", n, filter[0]))
			}
		}
	}
	switch {
	case total == 0:
		return "no storage host has registered a pool: start an agent first"
	case f.counts != nil:
		return fmt.Sprintf("no pool can take it: of %d pools %s", total, strings.Join(parts, ", "))
	}
	return fmt.Sprintf("no pool can take it: of %d pools refused %s", total, strings.Join(parts, ", "))
}

func (inv *Inventory) failure(s *search) *Failure {
	f := &Failure{}
	for _, e := range inv.all() {
		filter, reason := s.refuse(e)
		f.Refusals = append(f.Refusals, &tarnv1.PoolRefusal{Pool: e.fullName, Filter: filter, Reason: reason})
	}
	return f
}
