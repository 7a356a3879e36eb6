package past

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
)

// Moment selects a state of each file system.
type Moment struct {
	// Name selects the states with that name, and Time those of the other file systems. Both may be empty.
	Name string
	Time time.Time
	// Consistent selects only states that `tarn mark` has taken.
	Consistent bool
	// state is that of a version of the path, or nil.
	state *State
}

// part is a file system at a moment.
type part struct {
	// fileSystem has the directory of that moment.
	fileSystem
	// state is nil unless outcome is asof.Found.
	state   *State
	outcome asof.Outcome
}

// fileSystems returns all that the tree knows, the present ones first.
func (t *Tree) fileSystems() []*fileSystem {
	rank := map[bool]int{false: 1} // a share comes before its local copy
	members := slices.SortedFunc(maps.Values(t.below), func(a, b *fileSystem) int { return cmp.Or(rank[a.active]-rank[b.active], cmp.Compare(a.dir, b.dir)) })
	return slices.Concat([]*fileSystem{t.own}, members, t.former)
}

func (f *fileSystem) describe(m Moment) asof.Copy {
	c := asof.Copy{ID: cmp.Or(f.id, f.dir), Name: f.dir, Left: f.left, Excluded: f.excluded}
	for _, s := range f.states {
		named := s == m.state || m.Name != "" && naming.Means(m.Name, s.Name)
		c.States = append(c.States, asof.State{Time: s.Time, Marked: naming.IsMarked(s.Name), Named: named, Aside: s.Aside})
	}
	return c
}

// partsAt returns the file system that had the path at a moment, and those below it by their directories.
func (t *Tree) partsAt(m Moment) (holder part, members map[string]part) {
	all, q := t.fileSystems(), asof.Query{Name: t.Path, At: m.Time, Consistent: m.Consistent}
	copies := make([]asof.Copy, len(all))
	for i, f := range all {
		if copies[i] = f.describe(m); slices.Contains(f.states, m.state) {
			q.ID = copies[i].ID
		}
	}
	holder, members = part{fileSystem: *t.own, outcome: asof.Later}, map[string]part{}
	for _, row := range asof.Rows(copies, t.journal, q) {
		p := part{outcome: row.Outcome}
		if row.Copy >= 0 {
			p.fileSystem = *all[row.Copy]
		}
		if p.dir = row.Name; row.State >= 0 {
			p.state = p.states[row.State]
		}
		if !within(p.dir, t.Path) {
			members[p.dir] = p
		} else if p.outcome != asof.Later {
			holder = p
		}
	}
	return holder, members
}

// lack says why a part has no files to restore, or is nil.
func (p part) lack(m Moment) error {
	switch {
	case p.unreadable != nil || p.state != nil:
		return p.unreadable
	case p.outcome == asof.NoCopy:
		return fmt.Errorf("%w is of the dataset that was at %s then", ErrNoState, command.FileWord(p.dir))
	case m.Consistent:
		return fmt.Errorf("%w was taken by `tarn mark` at or before %s", ErrNoState, command.LocalTime(m.Time))
	case len(p.states) == 0 || m.Time.IsZero():
		return fmt.Errorf("it is a dataset of its own, and has %w of that time", ErrNoState)
	}
	return fmt.Errorf("%w is as old as that; the oldest is of %s", ErrNoState, command.LocalTime(p.oldest()))
}

// At returns the moment of the state with a name, or else that of a time.
func (t *Tree) At(name string, at time.Time) (Moment, error) {
	if name == "" && at.After(time.Now()) {
		return Moment{}, command.Usage("%s is in the future", command.LocalTime(at))
	}
	if name == "" {
		return t.checked(Moment{Time: at})
	}
	for _, f := range t.fileSystems() {
		if i := (asof.Query{}).Pick(f.describe(Moment{Name: name}).States); i >= 0 {
			return t.checked(Moment{Name: name, Time: f.states[i].Time})
		}
	}
	return Moment{}, command.Usage("%q is neither a time nor the name of a state here", name).Next("`tarn file history %s` lists the times", command.FileWord(t.Path))
}

// Marked returns the moment of the newest states at or before a time that `tarn mark` has taken.
func (t *Tree) Marked(at time.Time) (Moment, error) {
	return t.checked(Moment{Time: at, Consistent: true})
}

// checked refuses a moment at which the file system of the path has no state. A container needs none.
func (t *Tree) checked(m Moment) (Moment, error) {
	holder, _ := t.partsAt(m)
	if err := holder.lack(m); errors.Is(err, ErrNoState) && (holder.hasStates() || holder.outcome.Missing()) {
		return m, command.Fail(command.ExitNotFound, "%w", err)
	}
	return m, holder.unreadable
}
