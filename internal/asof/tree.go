package asof

import (
	"cmp"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// tree has the datasets of some copies and of a journal.
type tree struct {
	copies   []Copy
	datasets []*dataset
}

// dataset is described by the first of its copies, or else by its last stay.
type dataset struct {
	Copy
	copies []int
	stays  Journal
}

func newTree(copies []Copy, journal Journal) tree {
	t, byID := tree{copies: copies}, map[string]*dataset{}
	find := func(c Copy) *dataset {
		if byID[c.ID] == nil {
			byID[c.ID] = &dataset{Copy: c}
			t.datasets = append(t.datasets, byID[c.ID])
		}
		return byID[c.ID]
	}
	for i, c := range copies {
		d := find(c)
		d.copies = append(d.copies, i)
	}
	for _, stay := range journal.sorted() {
		d := find(Copy{ID: stay.ID})
		if d.stays = append(d.stays, stay); d.copies == nil {
			d.Name = stay.Name
		}
	}
	return t
}

// left returns when the dataset left its tree, or zero. A copy that was away has seen that later than the journal.
func (d *dataset) left() time.Time { return cmp.Or(d.stays.last().Until, d.Left) }

// hasMoved reports whether the dataset has left its tree, or has had another name.
func (d *dataset) hasMoved() bool {
	return !d.left().IsZero() || slices.ContainsFunc(d.stays, func(s Stay) bool { return s.Name != d.stays[0].Name })
}

// Together is the time within which the members of a destroyed branch leave their tree.
const Together = 10 * time.Minute

// rewind keeps only the datasets that left with that of q.ID, as if they had stayed, if that was before the time of q.
func (t *tree) rewind(q Query) {
	i := slices.IndexFunc(t.datasets, func(d *dataset) bool { return d.ID == q.ID && !d.left().IsZero() && !d.left().After(q.At) })
	if i < 0 {
		return
	}
	left := t.datasets[i].left()
	t.datasets = slices.DeleteFunc(t.datasets, func(d *dataset) bool { return d.left().Sub(left).Abs() >= Together })
	for _, d := range t.datasets {
		if d.Left = (time.Time{}); len(d.stays) > 0 {
			d.stays[len(d.stays)-1].Until = time.Time{}
		}
	}
}

// stayAt returns the stay of a time. The first one also stands for all earlier times.
func (d *dataset) stayAt(at time.Time) (stay Stay) {
	for i, s := range d.stays {
		if i == 0 || !s.From.After(at) {
			stay = s
		}
	}
	if stay.Name == d.stays.last().Name { // the copy knows its own mountpoint, and a rename that is not recorded yet
		stay.Name = d.Name
	}
	return stay
}

// existed reports whether the dataset is known to have existed before a time.
func (t tree) existed(d *dataset, at time.Time) bool {
	before := func(since time.Time) bool { return !since.IsZero() && since.Before(at) }
	for _, i := range d.copies {
		if c := t.copies[i]; before(c.Oldest) || (Query{At: at.Add(-1)}).Pick(c.States) >= 0 {
			return true
		}
	}
	return len(d.stays) > 0 && before(d.stays[0].From)
}

func (t tree) rowOf(d *dataset, q Query) Row {
	stay := d.stayAt(q.At)
	row := Row{ID: d.ID, Name: stay.Name, Copy: -1, State: -1, claim: max(0, stay.From.Unix())}
	if stay.From.After(q.At) { // it has brought older states along
		row.claim = -1
	}
	for _, i := range d.copies {
		state := q.Pick(t.copies[i].States)
		if row.Copy < 0 || state >= 0 && (row.State < 0 || t.copies[i].States[state].beats(t.copies[row.Copy].States[row.State])) {
			row.Copy, row.State = i, state
		}
	}
	switch {
	case row.State >= 0:
		row.Outcome = Found
	case d.Excluded:
		row.Outcome = Excluded
	case !t.existed(d, q.At):
		row.Outcome = Later
	case row.Copy < 0:
		row.Outcome = NoCopy
	default:
		row.Outcome = NoState
	}
	return row
}

// WasServed reports whether a copy that was put aside for a reason has states that its share really had at their times.
// After a failover, or a write to a copy, it may have others.
func WasServed(reason tarnv1.DivergentReason) bool {
	return reason == tarnv1.DivergentReason_DIVERGENT_REASON_REVERT || reason == tarnv1.DivergentReason_DIVERGENT_REASON_FORKED ||
		reason == tarnv1.DivergentReason_DIVERGENT_REASON_LEFT_GROUP || reason == tarnv1.DivergentReason_DIVERGENT_REASON_DAMAGED
}
