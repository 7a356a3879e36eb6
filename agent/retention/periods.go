package retention

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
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
const maxPeriods = 20

// ParsePeriods parses the output of String. It skips malformed parts.
func ParsePeriods(text string) (p Periods) {
	for part := range strings.SplitSeq(text, ",") {
		first, second, isRange := strings.Cut(part, "-")
		from, badFrom := strconv.ParseUint(first, 10, 64)
		to, badTo := strconv.ParseUint(second, 10, 64)
		if second == "" {
			to, badTo = math.MaxUint64, nil
		}
		if isRange && badFrom == nil && badTo == nil {
			p = append(p, Period{from, to})
		}
	}
	return p
}

// String formats the periods like "12-90,140-", or as "none".
func (p Periods) String() string {
	var parts []string
	for _, period := range p {
		text := strconv.FormatUint(period.From, 10) + "-"
		if period.To != math.MaxUint64 {
			text += strconv.FormatUint(period.To, 10)
		}
		parts = append(parts, text)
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
