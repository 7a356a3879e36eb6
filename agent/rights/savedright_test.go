package rights

import (
	"testing"
	"time"

	"tarn/agent/lease"
)

// allSavedFacts returns each combination of the facts about a saved right.
func allSavedFacts() (all []savedFacts) {
	for bits := range 1 << 9 {
		is := func(bit int) bool { return bits&(1<<bit) != 0 }
		f := savedFacts{now: time.Hour, bootKnown: is(0), sameBoot: is(1), poolHere: is(2), reverting: is(3), copied: is(4)}
		f.right.Standing, f.right.Terms.AfterBoot, f.right.Until = is(5), is(6), time.Hour
		if is(7) {
			f.right.Until++
		}
		if is(8) {
			f.right.Terms.Copies = []lease.Copy{{}}
		}
		all = append(all, f)
	}
	return all
}

// The manual's table is the test's table. Its first row that fits decides.
func TestSavedRightsFollowTheManual(t *testing.T) {
	fits := map[string]func(savedFacts) bool{
		"its pool is no longer the host's, its share is being reverted, or the machine has no boot id": func(f savedFacts) bool {
			return !f.poolHere || f.reverting || !f.bootKnown
		},
		"it is from an earlier boot, and its share has no service address, no `tarn:on_isolation`, and was never sent to another host": func(f savedFacts) bool {
			return !f.sameBoot && f.right.Standing && f.right.Terms.AfterBoot && !f.copied
		},
		"it is from an earlier boot":           func(f savedFacts) bool { return !f.sameBoot },
		"it is a standing right":               func(f savedFacts) bool { return f.right.Standing },
		"it is a lease that has not ended":     func(f savedFacts) bool { return f.right.Until > f.now },
		"its share has copies that can pledge": func(f savedFacts) bool { return len(f.right.Terms.Copies) > 0 },
		"anything else":                        func(savedFacts) bool { return true },
	}
	worths := map[string]worth{
		"waits for a leader": void, "is served if the host is alone": dormant,
		"is served": resumed, "is served for the rest of the lease": resumed, "is served once they have all pledged": resumed,
	}
	left := allSavedFacts()
	for _, row := range manualTable(t, "| the saved right | the share |") {
		want, known := worths[row[1]]
		if !known || fits[row[0]] == nil {
			t.Fatalf("unknown row %q", row)
		}
		var rest []savedFacts
		for _, f := range left {
			if !fits[row[0]](f) {
				rest = append(rest, f)
			} else if got := f.worth(); got != want {
				t.Errorf("%+v has the worth %d; the manual says %q", f, got, row)
			}
		}
		if len(rest) == len(left) {
			t.Errorf("no right fits the row %q", row)
		}
		left = rest
	}
	if len(left) > 0 {
		t.Errorf("the manual has no row for %+v", left[0])
	}
}
