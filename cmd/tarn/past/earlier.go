package past

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"tarn/cmd/tarn/command"
)

// IsDir reports whether the path is a container, or a directory in the newest of its versions.
func (t *Tree) IsDir(all []Version) bool {
	return len(all) > 0 && all[len(all)-1].Dir || len(t.own.states) == 0
}

// ErrUnchanged means that no state has an earlier version.
var ErrUnchanged = errors.New("no state on this machine has an earlier version")

// Earlier returns the moment of the newest earlier version. For a directory that exists, it is that of the newest state
// with an entry that was deleted or changed; with lost, deleted entries come first. On a copy it is that of the newest
// version. With ErrUnchanged the moment is that of the present version.
func (t *Tree) Earlier(ctx context.Context, lost bool) (Moment, error) {
	all, err := t.Versions(ctx)
	if err != nil || len(all) == 0 && !t.IsDir(all) {
		return Moment{}, cmp.Or(err, t.NeverThere())
	}
	newest := Moment{Time: time.Now()}
	if len(all) > 0 {
		newest = t.momentOf(all[len(all)-1].Last)
	}
	now, missing, err := t.onDisk(t.Path)
	if former := newest.state != nil && !slices.Contains(t.own.states, newest.state); former || !t.own.live || err != nil || missing {
		return newest, nil
	}
	if now.isDir() && t.IsDir(all) {
		return t.lastChange(ctx, newest, lost)
	}
	if v, ok := newestEarlier(all); ok {
		return t.momentOf(v.Last), nil
	}
	return newest, ErrUnchanged
}

// lastChange returns the moment of the newest of the weightiest changes of the directory.
func (t *Tree) lastChange(ctx context.Context, newest Moment, lost bool) (Moment, error) {
	changes, err := t.Changes(ctx)
	if err != nil || len(changes) == 0 {
		return newest, cmp.Or(err, ErrUnchanged)
	}
	last := changes[0]
	for _, c := range changes {
		if c.weight(lost) > last.weight(lost) || c.weight(lost) == last.weight(lost) && t.isNewer(c.Last, last.Last) {
			last = c
		}
	}
	if !slices.Contains(t.own.states, last.Last) { // it is a member's
		return Moment{Name: last.Last.Name, Time: last.Last.Time}, nil
	}
	return t.momentOf(last.Last), nil
}

func (c Change) weight(lost bool) int {
	switch {
	case c.Deleted && lost:
		return 2
	case c.Deleted || !c.Dir:
		return 1
	}
	return 0
}

// momentOf returns the moment of a state that has the path. The newest one holds until now, since an idle file system gets
// no further snapshots.
func (t *Tree) momentOf(s *State) Moment {
	isNewest := func(f *fileSystem) bool { return len(f.states) > 0 && s == f.states[len(f.states)-1] }
	if !s.Time.IsZero() && slices.ContainsFunc(t.fileSystems(), isNewest) {
		return Moment{state: s, Time: time.Now()}
	}
	return Moment{state: s, Name: s.Name, Time: s.Time}
}

// HasDir reports whether there is a directory at the path now.
func (t *Tree) HasDir() bool {
	now, missing, err := t.onDisk(t.Path)
	return err == nil && !missing && now.isDir()
}

// NeverThere returns the error for a path that no state has.
func (t *Tree) NeverThere() error {
	return command.Fail(command.ExitNotFound, "%w has %s", ErrNoState, command.FileWord(t.Path)).
		Next("`tarn file history %s` lists the deleted entries of its directory", command.FileWord(filepath.Dir(t.Path)))
}
