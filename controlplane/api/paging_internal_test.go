package api

import (
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"tarn/controlplane/gate"
)

func TestPagesMakeTheSortedList(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOfDistinct(rapid.IntRange(0, 200), rapid.ID).Draw(t, "all")
		w := window{limit: rapid.Int32Range(1, 9).Draw(t, "limit"), descending: rapid.Bool().Draw(t, "descending")}
		at := func(n int) gate.Cursor { return gate.Cursor{Number: int64(n), ID: strconv.Itoa(n)} }
		var got []int
		for more := true; more; more = w.token != "" {
			found, next, total := page(slices.Values(all), func(int) bool { return true }, at, w)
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
