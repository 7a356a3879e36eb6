// Package asof answers the question of every restore: which datasets were at or below this name at this time, and which
// state did each have? It does no I/O.
package asof

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Latest is the time of a query for the newest states.
var Latest = time.Unix(1<<40, 0)

// State is a snapshot.
type State struct {
	GUID uint64
	// Time is zero if it is unknown.
	Time time.Time
	// Marked means that `tarn mark` has taken it, and Named that the user has asked for it by its name.
	Marked, Named bool
}

// Copy has states of one dataset.
type Copy struct {
	// ID is that of the dataset. Of several copies with one ID, the first gives Name, Left and Excluded.
	ID string
	// Name is its present or last name. Names are clean paths that begin with a slash.
	Name string
	// States are oldest first. Oldest is the time of an earlier one that is not listed, or zero.
	States []State
	Oldest time.Time
	// Left is when it was seen to have left its tree, or zero.
	Left time.Time
	// Excluded means that it gets no states, on purpose.
	Excluded bool
}

// Query asks for a name at a time.
type Query struct {
	// Name may also be a path inside a dataset. If no dataset had the name at that time, it means the one that has it now.
	Name string
	// ID, if set, is the dataset that Name means, whichever had the name at that time.
	ID string
	At time.Time
	// Consistent asks for marked states only, and for the tree as it was at the newest of them.
	Consistent bool
}

// Outcome says whether a dataset has a state for a query.
type Outcome int

// The outcomes of a Row.
const (
	// Found means that the dataset has the state.
	Found Outcome = iota
	// NoState and NoCopy mean that the dataset was there, and that its copies lack the state, or that it has none.
	NoState
	NoCopy
	// Excluded is the outcome for Copy.Excluded.
	Excluded
	// Later means that the dataset is not known to have existed yet.
	Later
)

// Missing reports whether a restore is incomplete because of the dataset.
func (o Outcome) Missing() bool { return o == NoState || o == NoCopy }

// Row is the answer for one dataset.
type Row struct {
	// Name is the one that the dataset had at that time.
	ID, Name string
	Outcome  Outcome
	// Copy is an index of the copies, and State one of that copy's States. Each is -1 if there is none.
	Copy, State int

	// since is when the dataset got the name, or zero.
	since time.Time
}

// Within reports whether a name is top, or lies below it. It compares whole components.
func Within(name, top string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(top, "/")+"/")
}

// Pick returns the index of the state that the query selects, or -1.
func (q Query) Pick(states []State) int {
	best := -1
	for i, s := range states {
		fits := s.Named || !s.Time.IsZero() && !s.Time.After(q.At) && (s.Marked || !q.Consistent)
		if fits && (best < 0 || !states[best].beats(s)) {
			best = i
		}
	}
	return best
}

func (s State) beats(other State) bool {
	return s.Named && !other.Named || s.Named == other.Named && s.Time.After(other.Time)
}

// Rows returns a row for the dataset that had the name, or had it inside, and one for each dataset that was below it.
// Parents come first.
func Rows(copies []Copy, journal Journal, q Query) []Row {
	t := newTree(copies, journal)
	if !q.Consistent {
		return t.rows(q)
	}
	for _, at := range marksUntil(copies, q.At) {
		rows := t.rows(Query{q.Name, q.ID, at, true})
		if slices.ContainsFunc(rows, func(r Row) bool { return r.Outcome == Found && copies[r.Copy].States[r.State].Time.Equal(at) }) {
			return rows
		}
	}
	return t.rows(q)
}

// marksUntil returns the times of the marked states up to a time, newest first.
func marksUntil(copies []Copy, until time.Time) (times []time.Time) {
	for _, c := range copies {
		for _, s := range c.States {
			if s.Marked && !s.Time.After(until) {
				times = append(times, s.Time)
			}
		}
	}
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	return slices.CompactFunc(times, time.Time.Equal)
}

func (t tree) rows(q Query) (rows []Row) {
	byName := map[string]Row{}
	for _, d := range t.datasets {
		if left := d.left(); !left.IsZero() && !left.After(q.At) && d.ID != q.ID {
			continue
		}
		row := t.rowOf(d, q)
		if other, taken := byName[row.Name]; !taken || d.ID == q.ID || other.ID != q.ID && row.displaces(other) {
			byName[row.Name] = row
		}
	}
	now, then := t.renamed(byName, q)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		row := byName[name]
		switch row.Name = now + strings.TrimPrefix(name, then); {
		case !Within(name, then):
		case Within(q.Name, row.Name) && row.Outcome != Later:
			rows = []Row{row} // it replaces those above it
		case Within(row.Name, q.Name):
			rows = append(rows, row)
		}
	}
	return rows
}

// displaces reports whether r has a better claim to its name than other.
func (r Row) displaces(other Row) bool {
	return r.Outcome != Later && (other.Outcome == Later || cmp.Or(r.since.Compare(other.since), int(other.Outcome-r.Outcome)) > 0)
}

// renamed returns the present and the former name of the dataset that the query means by its present name. Both are
// empty if it means the dataset that had the name at that time.
func (t tree) renamed(byName map[string]Row, q Query) (now, then string) {
	id := ""
	for _, d := range t.datasets {
		if d.ID == q.ID || q.ID == "" && d.left().IsZero() && Within(q.Name, d.Name) && len(d.Name) > len(now) {
			id, now = d.ID, d.Name
		}
	}
	for name, row := range byName {
		if row.Outcome != Later && q.ID == "" && Within(q.Name, name) && Within(name, now) {
			return "", ""
		}
		if row.ID == id && row.Outcome != Later {
			then = name
		}
	}
	if then == "" {
		return "", ""
	}
	return now, then
}
