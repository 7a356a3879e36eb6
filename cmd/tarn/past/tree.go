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

	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
)

// State is a snapshot of a file system.
type State struct {
	Name string
	// Time is when it was taken, or zero if that is unknown.
	Time time.Time
	// Aside is when it was put aside, as by a revert, or zero.
	Aside time.Time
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
	// active means that it is the active replica, mounted or not.
	active bool
	// unreadable says why its states cannot be read, or is nil.
	unreadable error
	// left is when it left its tree, as by `zfs destroy`, or zero.
	left time.Time
	// id is that of its share in Tree.journal, or "". excluded means that it is left out of its tree on purpose.
	id       string
	excluded bool
}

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
	// former are the other file systems that had Path, or were below it, at some time. journal says when, by their paths.
	former  []*fileSystem
	journal asof.Journal
	// divergent has the directories under which the divergent copies of own stand alone.
	divergent []string
	// below has the file systems below Path by their directories, and findBelow fills it down to a depth.
	below     map[string]*fileSystem
	findBelow func(ctx context.Context, depth int) error
	// presentOnly means that below lacks the members that have gone, as on an NFS client.
	presentOnly bool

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

// CopyDirs returns the sorted top directories of the file systems at and below Path whose present files are not here.
func (t *Tree) CopyDirs() (dirs []string) {
	for _, f := range append(slices.Collect(maps.Values(t.below)), t.own) {
		if !f.live {
			dirs = append(dirs, f.dir)
		}
	}
	slices.Sort(dirs)
	return dirs
}

// Oldest returns the time of the oldest state, or zero.
func (t *Tree) Oldest() time.Time { return t.own.oldest() }

func (f *fileSystem) oldest() time.Time {
	if i := slices.IndexFunc(f.states, func(s *State) bool { return !s.Time.IsZero() }); i >= 0 {
		return f.states[i].Time
	}
	return time.Time{}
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
