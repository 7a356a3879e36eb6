package retention

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// shortestStem is the length of the shortest prefix that a rule can have.
const shortestStem = 2

// ThinnedSeries returns the snapshots of people and of other tools that a copy with a policy keeps only by their age. The
// shortest series come first, since those are most likely made by hand.
func ThinnedSeries(keep *tarnv1.KeepPolicy, versions zfs.History) []*tarnv1.SnapshotSeries {
	p, byStem := policyOf(keep, time.Now(), Always), map[string]*tarnv1.SnapshotSeries{}
	for _, s := range versions.Snapshots() {
		if seriesOf(s.Name) != ofOthers || p.ruleForName(s) != "" {
			continue
		}
		stem := stemOf(s.Name)
		series := cmp.Or(byStem[stem], &tarnv1.SnapshotSeries{Prefix: s.Name, WholeName: true})
		if series.GetPrefix() != s.Name {
			series.Prefix, series.WholeName = stem, false
		}
		series.Snapshots++
		byStem[stem] = series
	}
	return slices.SortedFunc(maps.Values(byStem), func(a, b *tarnv1.SnapshotSeries) int {
		return cmp.Or(cmp.Compare(a.GetSnapshots(), b.GetSnapshots()), cmp.Compare(a.GetPrefix(), b.GetPrefix()))
	})
}

// stemOf returns a name up to its first number.
func stemOf(name string) string {
	if i := strings.IndexAny(name, "0123456789"); i >= 0 {
		return name[:min(len(name), max(i, shortestStem))]
	}
	return name
}
