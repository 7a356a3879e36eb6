package past

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
)

// Version is one version of a file or a directory.
type Version struct {
	// First and Last are the oldest and the newest of the successive states that have it.
	First, Last *State
	// Deleted means that the next state lacks the file, or, after the last state, the present directory.
	Deleted  bool
	Size     int64
	Modified time.Time
	Dir      bool
	// Present means that the file is like this now. On a copy it means that the newest state has it.
	Present bool

	entry entry
}

func newVersion(s *State, e entry) Version {
	return Version{First: s, Last: s, Size: e.Size, Modified: time.Unix(e.Mtim.Unix()), Dir: e.isDir(), entry: e}
}

// sighting is the result of looking for a path in a state.
type sighting struct {
	entry
	missing bool
	// err is set if the caller may not look, or if the state has been removed meanwhile.
	err error
}

// Versions returns the distinct versions of the path, oldest first. If it has none, or is only the mountpoint of a former
// member, they are those in that member.
func (t *Tree) Versions(ctx context.Context) ([]Version, error) {
	all, err := t.versions(ctx, t.own, t.Path)
	mountpoint := len(all) > 0 && t.own.dir != t.Path && all[len(all)-1].entry.isEmptyDir()
	if err != nil || len(all) > 0 && !mountpoint {
		return all, err
	}
	for _, f := range t.former {
		if within(f.dir, t.Path) {
			if found, err := t.versions(ctx, f, t.Path); len(found) > 0 || err != nil {
				return found, err
			}
		}
	}
	if slices.ContainsFunc(t.journal, func(s asof.Stay) bool { return !s.Until.IsZero() && s.Name == t.Path }) {
		return nil, command.Fail(command.ExitNotFound, "%w is of the dataset that was at %s", ErrNoState, command.FileWord(t.Path)).Next("`tarn recover --from HOST` lists the copies on another host")
	}
	if len(all) == 0 && len(t.own.states) > 0 {
		return nil, t.onlyAside(ctx, t.Path, time.Time{})
	}
	return all, nil
}

func (t *Tree) versions(ctx context.Context, f *fileSystem, path string) (all []Version, err error) {
	if len(f.states) == 0 {
		return nil, f.unreadable
	}
	seen, err := t.survey(ctx, f, path)
	if err != nil {
		return nil, err
	}
	var denied error
	for _, s := range inOrder(f.states, seen) {
		switch at, last := seen[s], len(all)-1; {
		case errors.Is(at.err, fs.ErrPermission):
			denied = at.err
		case at.err != nil:
		case at.missing && last >= 0:
			all[last].Deleted = true
		case at.missing:
		case last >= 0 && !all[last].Deleted && same(all[last].entry, at.entry):
			all[last].Last, all[last].entry = s, at.entry
		default:
			all = append(all, newVersion(s, at.entry))
		}
	}
	if len(all) == 0 {
		return nil, denied
	}
	now, missing, err := t.present(ctx, f, path)
	if err == nil && missing {
		all[len(all)-1].Deleted = true
	}
	for i := range all {
		all[i].Present = err == nil && !missing && same(all[i].entry, now)
	}
	return all, ctx.Err()
}

// inOrder returns the states, oldest first. One without a time counts as of the last change to the entry that it has.
func inOrder(states []*State, seen map[*State]*sighting) []*State {
	when := func(s *State) time.Time { return cmp.Or(s.Time, time.Unix(seen[s].Ctim.Unix())) }
	return slices.SortedStableFunc(slices.Values(states), func(a, b *State) int { return when(a).Compare(when(b)) })
}

// survey looks for a path in each state. Mounting a state is slow, so it halves the ranges of states, and skips a range
// at both ends of which it finds one untouched inode: the file, or the directory that lacks it.
func (t *Tree) survey(ctx context.Context, f *fileSystem, path string) (map[*State]*sighting, error) {
	exact := slices.DeleteFunc(slices.Clone(f.states), func(s *State) bool { return !s.exact })
	next := slices.DeleteFunc(slices.Clone(f.states), func(s *State) bool { return s.exact && s != exact[0] && s != exact[len(exact)-1] })
	seen := map[*State]*sighting{}
	for ranges := [][]*State{exact}; len(next) > 0; {
		if err := t.lookInto(ctx, f, next, path, seen); err != nil {
			return nil, err
		}
		next, ranges = halve(ranges, seen)
	}
	return seen, nil
}

// halve returns the middle states of the ranges whose ends differ, and the halves. It completes seen for the others.
func halve(ranges [][]*State, seen map[*State]*sighting) (middles []*State, halves [][]*State) {
	for _, r := range ranges {
		if len(r) < 3 {
			continue
		}
		a, b, middle := seen[r[0]], seen[r[len(r)-1]], len(r)/2
		if cmp.Or(a.err, b.err) != nil || a.missing != b.missing || !untouched(a.entry, b.entry) {
			middles, halves = append(middles, r[middle]), append(halves, r[:middle+1], r[middle:])
			continue
		}
		for _, s := range r[1 : len(r)-1] {
			seen[s] = a
		}
	}
	return middles, halves
}

func (t *Tree) lookInto(ctx context.Context, f *fileSystem, states []*State, path string, seen map[*State]*sighting) error {
	var g errgroup.Group
	g.SetLimit(atOnce)
	for _, s := range states {
		at := new(sighting)
		seen[s] = at
		g.Go(func() error {
			if at.entry, at.missing, at.err = t.lookUp(ctx, f, s, path); isOutOfReach(at.err) {
				return nil
			}
			return at.err
		})
	}
	return g.Wait()
}
