package raftfsm

import (
	"strconv"
	"testing"
)

// TestWatchKeepsALargeChange: a host that is drained must not get its whole set after each batch.
func TestWatchKeepsALargeChange(t *testing.T) {
	w := &hostWatch{}
	change := func(shares int) {
		ids := map[string]struct{}{}
		for i := range shares {
			ids[strconv.Itoa(i)] = struct{}{}
		}
		w = w.next(w.revision+1, ids)
	}
	expect := func(after string, since uint64) {
		t.Helper()
		if w.since != since || uint64(len(w.recent)) != w.revision-since {
			t.Errorf("after %s %d changes since %d are known, want those from %d to %d", after, len(w.recent), w.since, since, w.revision)
		}
	}
	change(maxRecentShares - 1)
	change(1)
	expect("as many shares as fit", 0)
	change(1)
	expect("one more", 1)
	change(maxRecentShares + 1)
	expect("a change that is too large", 4)
	for range maxRecent + 1 {
		change(1)
	}
	expect("too many changes", 5)
}
