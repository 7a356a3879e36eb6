package api

import (
	"maps"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"tarn/controlplane/gate"
)

func atNumber(n int) gate.Cursor { return gate.Cursor{Number: int64(n), ID: strconv.Itoa(n)} }

func TestPagesMakeTheSortedList(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOfDistinct(rapid.IntRange(0, 200), rapid.ID).Draw(t, "all")
		w := window{limit: rapid.Int32Range(1, 9).Draw(t, "limit"), descending: rapid.Bool().Draw(t, "descending")}
		var got []int
		for more := true; more; more = w.token != "" {
			found, next, total := page(slices.Values(all), func(int) bool { return true }, atNumber, w)
			if int(total) != len(all) || len(found) != min(int(w.limit), len(all)-len(got)) {
				t.Fatalf("after %v comes %v, of %d", got, found, total)
			}
			got, w.token = append(got, found...), next
		}
		if w.descending {
			slices.Reverse(got)
		}
		if want := slices.Sorted(slices.Values(all)); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestOffsetSkipsRecords(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOfDistinct(rapid.IntRange(0, 200), rapid.ID).Draw(t, "all")
		w := window{limit: rapid.Int32Range(1, 9).Draw(t, "limit"), offset: rapid.Int32Range(0, 30).Draw(t, "offset")}
		got, next, _ := page(slices.Values(all), func(int) bool { return true }, atNumber, w)
		end := min(int(w.offset+w.limit), len(all))
		if want := slices.Sorted(slices.Values(all))[min(int(w.offset), end):end]; !slices.Equal(got, want) || (next == "") != (end == len(all)) {
			t.Fatalf("got %v and the token %q, want %v", got, next, want)
		}
	})
}

// numbers is a long list that counts how often its records are looked at.
type numbers struct {
	orders  orders
	records map[string]int
	looks   int
}

func newNumbers(n int) *numbers {
	l := &numbers{records: map[string]int{}}
	for i := range n {
		l.records[strconv.Itoa(i)] = i
	}
	return l
}

// read returns the whole list, and calls between after each page.
func (l *numbers) read(w window, between func(page int)) (got []int) {
	get := func(id string) (int, bool) { n, ok := l.records[id]; return n, ok }
	keep := func(int) bool { l.looks++; return true }
	for i := 0; i == 0 || w.token != ""; i++ {
		found, next, _ := list[int]{"key", maps.Values(l.records), get, keep, atNumber}.page(&l.orders, w)
		got, w.token = append(got, found...), next
		between(i)
	}
	return got
}

func TestLongListTakesLinearTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, descending := range []bool{false, true} {
			l := newNumbers(4*longList + 1)
			got := l.read(window{descending: descending}, func(int) {})
			if descending {
				slices.Reverse(got)
			}
			if !slices.Equal(got, slices.Sorted(maps.Values(l.records))) || l.looks > 3*len(got) {
				t.Errorf("%d looks found %d of %d records", l.looks, len(got), len(l.records))
			}
		}
	})
}

func TestLongListFollowsChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, exact := newNumbers(2*longList), func(l *numbers, when string, between func(int)) {
			if got := l.read(window{}, between); !slices.Equal(got, slices.Sorted(maps.Values(l.records))) {
				t.Errorf("%s: %d records are listed, of %d", when, len(got), len(l.records))
			}
		}
		exact(l, "deleted meanwhile", func(page int) { delete(l.records, strconv.Itoa(2*longList-1-page%3)) })
		l.records["20000"] = 20000
		exact(l, "added before the first page", func(int) {})
		exact(l, "added before the order expired", func(page int) {
			if page == 2 {
				l.records["20001"] = 20001
				<-time.After(2 * orderLife)
			}
		})
		for i := range 2 * maxOrders {
			l.orders.begin(strconv.Itoa(i))
		}
		if len(l.orders.kept) != maxOrders {
			t.Errorf("%d orders are kept", len(l.orders.kept))
		}
	})
}
