package past

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"tarn/zfs"
)

// Change is an entry of a directory that was deleted or changed. Its Version is the newest one that differs from the
// present, and has only Last of the states.
type Change struct {
	Name string
	Version
}

// isOutOfReach reports whether an error means that the caller may not read a state, or that retention has removed it.
func isOutOfReach(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, zfs.ErrNotExist)
}

// comparison collects the changes of one directory.
type comparison struct {
	*Tree
	// now is the present directory, or nil.
	now *os.File

	mu      sync.Mutex
	changes map[string]Change
	// equal has the inodes that were touched, but have the present content.
	equal sync.Map
}

// Changes returns the entries of the directory at the path that were deleted or changed, by name.
func (t *Tree) Changes(ctx context.Context) ([]Change, error) {
	c := &comparison{Tree: t, changes: map[string]Change{}}
	if err := t.findBelow(ctx, 1); err != nil {
		return nil, err
	}
	if err := c.compareStates(ctx); err != nil {
		return nil, err
	}
	for _, f := range t.fileSystems()[1:] {
		if filepath.Dir(f.dir) == t.Path && cmp.Or(t.below[f.dir], f) == f {
			c.compareMember(ctx, f)
		}
	}
	return slices.SortedFunc(maps.Values(c.changes), func(a, b Change) int { return strings.Compare(a.Name, b.Name) }), ctx.Err()
}

func (c *comparison) compareStates(ctx context.Context) error {
	if len(c.own.states) == 0 {
		return nil
	}
	now, missing, err := c.present(ctx, c.own, c.Path)
	if err == nil && !missing && now.isDir() {
		if c.now, _, err = now.list(); err == nil {
			defer c.now.Close() //nolint:errcheck // read only
		}
	}
	if err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(atOnce)
	for _, s := range slices.Backward(c.own.states) {
		g.Go(func() error {
			if err := c.compare(ctx, s); !isOutOfReach(err) {
				return err
			}
			return nil
		})
	}
	return g.Wait()
}

// compare notes the entries of the directory in one state that differ from the present ones.
func (c *comparison) compare(ctx context.Context, s *State) error {
	then, missing, err := c.lookUp(ctx, c.own, s, c.Path)
	if err != nil || missing || !then.isDir() {
		return err
	}
	dir, names, err := then.list()
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // read only
	for _, name := range names {
		if c.hasNewer(name, s) || c.below[filepath.Join(c.Path, name)] != nil || ctx.Err() != nil {
			continue
		}
		e, err := statIn(dir, name)
		if err != nil {
			return err
		}
		c.compareEntry(s, e)
	}
	return ctx.Err()
}

func (c *comparison) compareEntry(s *State, e entry) {
	c.Progress.Files.Add(1)
	type inode struct {
		name    string
		number  uint64
		changed unix.Timespec
	}
	key, now, err := inode{e.name, e.Ino, e.Ctim}, entry{}, fs.ErrNotExist
	if c.now != nil {
		now, err = statIn(c.now, e.name)
	}
	if _, known := c.equal.Load(key); known || err == nil && same(e, now) {
		c.equal.Store(key, nil)
		return
	}
	v := newVersion(s, e)
	v.Deleted = err != nil
	c.note(Change{e.name, v})
}

// compareMember treats the top directory of a member like any other subdirectory.
func (c *comparison) compareMember(ctx context.Context, f *fileSystem) {
	all, _ := c.versions(ctx, f, f.dir) // its own history names the obstacle
	if v, ok := newestEarlier(all); ok {
		c.note(Change{Name: filepath.Base(f.dir), Version: v})
	}
}

func (c *comparison) hasNewer(name string, s *State) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, ok := c.changes[name]
	return ok && c.isNewer(old.Last, s)
}

func (c *comparison) note(change Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, ok := c.changes[change.Name]; !ok || c.isNewer(change.Last, old.Last) {
		c.changes[change.Name] = change
	}
}

// isNewer orders states by time, and those of one second as their file system does.
func (t *Tree) isNewer(a, b *State) bool {
	return a.Time.After(b.Time) || a.Time.Equal(b.Time) && slices.Index(t.own.states, a) > slices.Index(t.own.states, b)
}

// newestEarlier returns the newest version that is not the present one.
func newestEarlier(all []Version) (Version, bool) {
	for _, v := range slices.Backward(all) {
		if !v.Present {
			return v, true
		}
	}
	return Version{}, false
}
