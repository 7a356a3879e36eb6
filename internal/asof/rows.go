// Package asof answers the question of every restore: which datasets were at or below this name at this time, and which
// state did each have? It does no I/O.
package asof

import (
	"cmp"
	"maps"
	"path"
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
	// Aside is when it was put aside, as by a revert, or zero. It stands for no later time.
	Aside time.Time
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
	// ID, if set, is the dataset that Name means, whichever had the name at that time. If it had left by then, the
	// rows are those of its branch as it left.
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

	// claim ranks the datasets of one name: the last that had got it by then wins.
	claim int64
}

// Within reports whether a name is top, or lies below it. It compares whole components.
func Within(name, top string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(top, "/")+"/")
}

// Pick returns the index of the state that the query selects, or -1.
func (q Query) Pick(states []State) int {
	best := -1
	for i, s := range states {
		fits := s.Named || !s.Time.IsZero() && !s.Time.After(q.At) && (s.Marked || !q.Consistent) && (s.Aside.IsZero() || q.At.Before(s.Aside))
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
	t.rewind(q)
	if !q.Consistent {
		return t.rows(q)
	}
	for _, at := range t.marks(q) {
		rows := t.rows(Query{q.Name, q.ID, at, true})
		if slices.ContainsFunc(rows, func(r Row) bool { return r.Outcome == Found && copies[r.Copy].States[r.State].Time.Equal(at) }) {
			return rows
		}
	}
	return t.rows(q)
}

// marks returns the times of the marked states that may fit a query, newest first.
func (t tree) marks(q Query) (times []time.Time) {
	for _, d := range t.datasets {
		if moved := d.hasMoved(); !moved && !Within(d.Name, q.Name) && !Within(q.Name, d.Name) {
			continue
		}
		for _, i := range d.copies {
			for _, s := range t.copies[i].States {
				if s.Marked && !s.Time.After(q.At) {
					times = append(times, s.Time)
				}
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
	var unnamed []Row
	now, then := t.renamed(byName, q)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		row := byName[name]
		switch row.Name = now + strings.TrimPrefix(name, then); {
		case row.ID == more:
			if row.Outcome == NoCopy && Within(q.Name, path.Dir(name)) {
				unnamed = []Row{{ID: more, Name: path.Join(q.Name, "perhaps-more"), Outcome: NoCopy, Copy: -1, State: -1}}
			}
		case !Within(name, then):
		case Within(q.Name, row.Name) && row.Outcome != Later:
			rows = []Row{row} // it replaces those above it
		case Within(row.Name, q.Name):
			rows = append(rows, row)
		}
	}
	if len(rows) > 0 && rows[0].Name == q.Name {
		return append(rows, unnamed...)
	}
	return rows
}

// displaces reports whether r has a better claim to its name than other.
func (r Row) displaces(other Row) bool {
	return r.Outcome != Later && (other.Outcome == Later || cmp.Or(cmp.Compare(r.claim, other.claim), int(other.Outcome-r.Outcome)) > 0)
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
