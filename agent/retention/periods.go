package retention

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"tarn/agent/inventory"
)

// Periods are the times during which a dataset was a secondary, as ranges of its pool's transaction
// groups, oldest first. A foreign snapshot created in such a period was received by tarn.
type Periods []Period

// Period is an inclusive range of transaction groups. To is math.MaxUint64 while the period is open.
type Period struct{ From, To uint64 }

// Always is the period of a dataset that has only ever been a copy.
var Always = Periods{{0, math.MaxUint64}}

// maxPeriods keeps the encoded text within the 1 KiB that old versions of ZFS allow for a property.
// Foreign snapshots of older periods are left to the administrator.
const maxPeriods = 15

// ParsePeriods parses the output of Text. It skips malformed parts. In doubt, a snapshot lies outside.
func ParsePeriods(text string, b inventory.Boundaries) (p Periods) {
	for part := range strings.SplitSeq(text, ",") {
		first, second, isRange := strings.Cut(part, "-")
		if !isRange || first == "" || strings.Trim(part, "0123456789@-") != "" {
			continue
		}
		period := Period{b.Latest(first), math.MaxUint64}
		if strings.Contains(first, "@") { // a plain number is the first transaction group inside
			period.From++
		}
		if second != "" {
			period.To = b.Earliest(second)
		}
		p = append(p, period)
	}
	return p
}

// Text formats the periods like "A-B,C-", or as "none". Each begins after a snapshot and ends with one. One that has no
// snapshot before it begins with 1, or with 0 if the dataset began as a copy.
func (p Periods) Text(b inventory.Boundaries) string {
	var parts []string
	for _, period := range p[max(0, len(p)-maxPeriods):] {
		from, to := b.Name(max(period.From, 1)-1), ""
		if from == inventory.NoSnapshot {
			from = strconv.FormatUint(min(period.From, 1), 10)
		}
		if period.To != math.MaxUint64 {
			to = b.Name(period.To)
		}
		parts = append(parts, from+"-"+to)
	}
	return cmp.Or(strings.Join(parts, ","), "none")
}

// Has reports whether a transaction group lies in one of the periods.
func (p Periods) Has(txg uint64) bool {
	return slices.ContainsFunc(p, func(period Period) bool { return period.From <= txg && txg <= period.To })
}

// Lasting reports whether the last period has not ended.
func (p Periods) Lasting() bool { return p.Has(math.MaxUint64) }

// Unbroken reports whether the dataset has only ever been a copy.
func (p Periods) Unbroken() bool { return slices.Equal(p, Always) }

// Begin returns p with a new open period that starts after the given transaction group. If a period is
// already open, it returns p unchanged.
func (p Periods) Begin(after uint64) Periods {
	if p.Lasting() {
		return p
	}
	return append(slices.Clone(p[max(0, len(p)-maxPeriods+1):]), Period{after + 1, math.MaxUint64})
}

// End returns the periods without the transaction groups after last.
func (p Periods) End(last uint64) (ended Periods) {
	for _, period := range p {
		if period.From <= last {
			ended = append(ended, Period{period.From, min(period.To, last)})
		}
	}
	return ended
}
