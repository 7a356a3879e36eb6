package past

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
)

// State is a snapshot of a file system.
type State struct {
	Name string
	// Time is when it was taken, or zero if that is unknown.
	Time time.Time
	// exact means that Time gives its place among the other states, and is no guess from its name.
	exact bool

	// mount makes its files readable, and returns its top directory.
	mount func(context.Context) (*os.File, error)
	once  sync.Once
	top   *os.File
	err   error
}

// fileSystem is a share, or one member of a tree.
type fileSystem struct {
	// dir is the path of its top directory, also if it is not mounted.
	dir string
	// states are oldest first.
	states []*State
	// live means that its present files are at dir, and that this is no copy.
	live bool
	// unreadable says why its states cannot be read, or is nil.
	unreadable error
	// left is when it left its tree, as by `zfs destroy`, or zero.
	left time.Time
}

// wasThere reports whether the file system had not left its tree at a moment.
func (f *fileSystem) wasThere(m Moment) bool { return f.left.IsZero() || m.Time.Before(f.left) }

// stateAt returns the newest state at or before a time, or nil.
func (f *fileSystem) stateAt(at time.Time) *State {
	for _, s := range slices.Backward(f.states) {
		if !s.Time.IsZero() && !s.Time.After(at) {
			return s
		}
	}
	return nil
}

// stateNamed returns the newest state with a name, or nil.
func (f *fileSystem) stateNamed(name string) *State {
	for _, s := range slices.Backward(f.states) {
		if name != "" && naming.Means(name, s.Name) {
			return s
		}
	}
	return nil
}

// stateOf returns the state of a file system below the path at a moment, or nil.
func (f *fileSystem) stateOf(m Moment) *State { return cmp.Or(f.stateNamed(m.Name), f.stateAt(m.Time)) }

// hasStates reports whether it has states, which the caller may be unable to read.
func (f *fileSystem) hasStates() bool { return len(f.states) > 0 || f.unreadable != nil }

// Tree has the states of the file system in which a path lies, and of those below that path.
type Tree struct {
	// Path is absolute, and its directories are no symbolic links of root or the caller.
	Path string
	// Progress counts the work so far. Any goroutine may read it.
	Progress struct{ States, Files, Bytes atomic.Int64 }

	// own has Path. It has no states if Path is in a container.
	own *fileSystem
	// former had Path before it left the tree. It may be nil.
	former *fileSystem
	// below has the file systems below Path by their directories, and findBelow fills it down to a depth.
	below     map[string]*fileSystem
	findBelow func(ctx context.Context, depth int) error

	mu      sync.Mutex
	cleanup []func() error
}

// Open finds the states of a path, which need not exist. copyPaths has, by dataset, the paths that the copies on an
// off-site host have at home. The caller has to close the Tree.
func Open(ctx context.Context, path string, copyPaths map[string]string) (t *Tree, err error) {
	t = &Tree{below: map[string]*fileSystem{}, findBelow: func(context.Context, int) error { return nil }}
	if t.Path, err = t.resolve(path, strings.HasSuffix(path, "/")); err == nil {
		t.Path = unbound(t.Path)
		err = t.findStates(ctx, copyPaths)
	}
	if err == nil {
		err = t.own.unreadable
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Tree) findStates(ctx context.Context, copyPaths map[string]string) error {
	if found, err := t.fromEmbedded(); found || err != nil {
		return err
	}
	mount, err := mountOf(t.Path)
	if err != nil {
		return err
	}
	var copies []string
	if !strings.HasPrefix(mount.Type, "nfs") {
		if copies, err = t.fromDatasets(ctx, mount, copyPaths); t.own != nil || err != nil {
			return err
		}
	}
	if err := t.fromSnapshotDir(); t.own != nil || err != nil {
		return err
	}
	return noStates(t.Path, mount, copies)
}

// Close removes the mounts, clones and temporary files.
func (t *Tree) Close() (err error) {
	for _, step := range slices.Backward(t.cleanup) {
		err = errors.Join(err, step())
	}
	t.cleanup = nil
	return err
}

func (t *Tree) atClose(step func() error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanup = append(t.cleanup, step)
}

// Live reports whether this machine has the present files, and not only a copy.
func (t *Tree) Live() bool { return t.own.live }

// Top returns the top directory of the share or member.
func (t *Tree) Top() string { return t.own.dir }

// Oldest returns the time of the oldest state, or zero.
func (t *Tree) Oldest() time.Time {
	i := slices.IndexFunc(t.own.states, func(s *State) bool { return !s.Time.IsZero() })
	if i < 0 {
		return time.Time{}
	}
	return t.own.states[i].Time
}

// Moment selects a state of each file system.
type Moment struct {
	// State is that of the file system in which the path lies. It is nil for a container.
	State *State
	// Name selects the states of the file systems below the path, and Time those that have no such name. Both may be empty.
	Name string
	Time time.Time
}

// At returns the moment of the state with a name, or else that of a time.
func (t *Tree) At(name string, at time.Time) (Moment, error) {
	if name != "" {
		for _, f := range append([]*fileSystem{t.own}, slices.Collect(maps.Values(t.below))...) {
			if s := f.stateNamed(name); s != nil {
				m := Moment{Name: name, Time: s.Time}
				m.State = t.own.stateOf(m)
				return m, nil
			}
		}
		return Moment{}, command.Usage("%q is neither a time nor the name of a state here", name).Next("`tarn file history %s` lists the times", command.FileWord(t.Path))
	}
	if at.After(time.Now()) {
		return Moment{}, command.Usage("%s is in the future", at.Local().Format(time.RFC3339))
	}
	s := t.own.stateAt(at)
	if s == nil && len(t.own.states) > 0 {
		return Moment{}, command.Fail(command.ExitNotFound, "%w is as old as that; the oldest is of %s", ErrNoState, t.Oldest().Local().Format(time.RFC3339))
	}
	return Moment{State: s, Time: at}, nil
}

// Marked returns the moment of the newest state at or before a time that `tarn mark` has taken.
func (t *Tree) Marked(at time.Time) (Moment, error) {
	all := []*fileSystem{t.own}
	if len(t.own.states) == 0 { // a container
		all = slices.Collect(maps.Values(t.below))
	}
	newest := &State{}
	for _, f := range all {
		for _, s := range f.states {
			if naming.IsMarked(s.Name) && !s.Time.After(at) && !s.Time.Before(newest.Time) {
				newest = s
			}
		}
	}
	if newest.Name == "" {
		return Moment{}, command.Fail(command.ExitNotFound, "%w was taken by `tarn mark` at or before %s", ErrNoState, at.Local().Format(time.RFC3339))
	}
	return t.At(newest.Name, at)
}

// ErrNoState is in the errors which say that a state is missing here. Another host may have it.
var ErrNoState = errors.New("no state on this machine")

// Explain adds the exit code and the next step to an error of a file system.
func Explain(err error) error {
	if _, explained := errors.AsType[*command.Failure](err); explained {
		return err
	}
	switch {
	case errors.Is(err, unix.EROFS):
		return command.Fail(command.ExitRefused, "%w", err).Next("this may be a copy: name another place with --to")
	case errors.Is(err, fs.ErrPermission):
		return command.Fail(command.ExitNotAllowed, "%w", err).Next("repeat it as the file's owner, or as root on the server; --to names another place to write")
	case errors.Is(err, unix.ESTALE):
		return command.Fail(command.ExitUnavailable, "%w", err).Next("the state was removed, or the share has moved; repeat the command")
	}
	return err
}

// lookUp returns the entry at path in a state of f. If there is none, missing is true, and the entry is the deepest one
// on the way.
func (t *Tree) lookUp(ctx context.Context, f *fileSystem, s *State, path string) (e entry, missing bool, err error) {
	s.once.Do(func() {
		if s.err = cmp.Or(f.unreadable, ctx.Err()); s.err == nil {
			s.top, s.err = s.mount(ctx)
		}
		if t.Progress.States.Add(1); s.err == nil {
			t.atClose(s.top.Close)
		}
	})
	if s.err != nil {
		return e, false, s.err
	}
	return t.descend(s.top, below(f.dir, path))
}

// present returns the entry that is at path now. For a copy that is the one in its newest state.
func (t *Tree) present(ctx context.Context, f *fileSystem, path string) (e entry, missing bool, err error) {
	if !f.live {
		return t.lookUp(ctx, f, f.states[len(f.states)-1], path)
	}
	return t.onDisk(path)
}
