package api

import (
	"cmp"
	"iter"
	"slices"
	"tarn/controlplane/gate"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// byTime returns the position of a record in a list sorted by creation time.
func byTime(created *timestamppb.Timestamp, id string) gate.Cursor {
	return gate.Cursor{Number: created.AsTime().UnixNano(), ID: id}
}

// window selects one page of a list.
type window struct {
	limit      int32
	token      string
	descending bool
}

// page returns one sorted page of the records that keep accepts, the token of the next page ("" after
// the last), and the total number of accepted records. at gives a record's sort position. Records are
// not cloned, and one outside the page costs only a comparison.
func page[T any](all iter.Seq[T], keep func(T) bool, at func(T) gate.Cursor, w window) (found []T, next string, total int32) {
	start, paged := gate.Cursor{}, w.token != ""
	if paged {
		// Validation has refused malformed tokens already.
		start, _ = gate.ParseCursor(w.token)
	}
	type entry struct {
		at   gate.Cursor
		item T
	}
	order := func(a, b entry) int {
		if w.descending {
			a, b = b, a
		}
		return a.at.Compare(b.at)
	}
	limit := cmp.Or(int(w.limit), gate.MaxPage)
	var entries []entry // sorted; one more than limit if there is a next page
	for item := range all {
		if !keep(item) {
			continue
		}
		total++
		e := entry{at(item), item}
		if paged && order(entry{at: start}, e) >= 0 || len(entries) > limit && order(entries[limit], e) < 0 {
			continue
		}
		i, _ := slices.BinarySearchFunc(entries, e, order)
		entries = slices.Insert(entries[:min(len(entries), limit)], min(i, limit), e)
	}
	if len(entries) > limit {
		entries = entries[:limit]
		next = entries[limit-1].at.Token()
	}
	for _, e := range entries {
		found = append(found, e.item)
	}
	return found, next, total
}
