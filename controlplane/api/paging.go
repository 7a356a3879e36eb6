package api

import (
	"cmp"
	"iter"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
)

// byTime returns the position of a record in a list sorted by creation time.
func byTime(created *timestamppb.Timestamp, id string) gate.Cursor {
	return gate.Cursor{Number: created.AsTime().UnixNano(), ID: id}
}

// window selects one page of a list.
type window struct {
	limit, offset int32
	token         string
	descending    bool
}

func (w window) size() int { return cmp.Or(int(w.limit), gate.MaxPage) }

// start returns the position after which a page with a token begins. Validation has refused malformed tokens.
func (w window) start() gate.Cursor {
	start, _ := gate.ParseCursor(w.token)
	return start
}

func (w window) compare(a, b gate.Cursor) int {
	if w.descending {
		return b.Compare(a)
	}
	return a.Compare(b)
}

// page returns one sorted page of the records that keep accepts, the token of the next page ("" after
// the last), and the total number of accepted records. at gives a record's sort position, and is called
// once for each. Records are not cloned, and one outside the page costs only a comparison.
func page[T any](all iter.Seq[T], keep func(T) bool, at func(T) gate.Cursor, w window) (found []T, next string, total int32) {
	type entry struct {
		at   gate.Cursor
		item T
	}
	var entries []entry
	start, end, full := w.start(), int(w.offset)+w.size(), false
	trim := func() { // one entry after the end shows that there is a next page
		slices.SortFunc(entries, func(a, b entry) int { return w.compare(a.at, b.at) })
		full, entries = len(entries) > end, entries[:min(len(entries), end+1)]
	}
	for item := range all {
		if !keep(item) {
			continue
		}
		total++
		e := entry{at(item), item}
		if w.token != "" && w.compare(start, e.at) >= 0 || full && w.compare(entries[end].at, e.at) < 0 {
			continue
		}
		if entries = append(entries, e); len(entries) > 2*end {
			trim()
		}
	}
	if trim(); full {
		entries, next = entries[:end], entries[end-1].at.Token()
	}
	for _, e := range entries[min(int(w.offset), len(entries)):] {
		found = append(found, e.item)
	}
	return found, next, total
}

// pageOrAll is page for the lists that return all their records, sorted, unless a request asks for a page.
func pageOrAll[T any](all []T, limit int32, token string, at func(T) gate.Cursor) (found []T, next string) {
	if limit == 0 && token == "" {
		limit = int32(len(all))
	}
	found, next, _ = page(slices.Values(all), func(T) bool { return true }, at, window{limit: limit, token: token})
	return found, next
}
