package nfs3

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

const (
	// maxLinks limits the entries of a tree's path cache, each of about 100 bytes.
	maxLinks = 200_000
	// maxDepth limits the nesting of directories.
	maxDepth = 1024
	// maxWalk limits the entries that one search visits for a file that is not in the path cache.
	maxWalk = 1_000_000
	// missingFor is how long the result of a failed search is cached.
	missingFor = 10 * time.Second
	// maxSearches limits the requests that wait for a search in one tree, because each occupies one of
	// the slots that all trees share.
	maxSearches = 8
	everything  = math.MaxInt64
)

// tree is one exported directory. If it is a mountpoint, none of its files stays open between
// requests, so that it can be unmounted.
type tree struct {
	path string

	// running has one unit acquired per request. drain acquires all units, to wait for the requests.
	running *semaphore.Weighted

	// replays caches replies for retransmitted requests.
	replays replays
	// closing is set while the tree is being unexported. It aborts searches and rejects new requests.
	closing atomic.Bool

	mu       sync.Mutex
	rules    Export
	verifier [8]byte // write verifier for unstable writes
	unsynced unsynced
	links    map[node]link
	missing  map[node]time.Time
	// searched is the start of the last search that visited the whole tree. For missingFor after it, a
	// node that is not in links counts as deleted.
	searched time.Time

	walking  sync.Mutex
	searches atomic.Int32
	moving   sync.RWMutex // read-locked during a rename and its update of links
	dirMoves uint64       // counts renames of directories, as cleared counts resets of links; both guarded by mu
	cleared  uint64
}

// link is an entry of the path cache: the parent and the name under which a node was last seen.
type link struct {
	parent node
	name   string
}

func newTree(e Export) *tree {
	t := &tree{
		path: e.Path, running: semaphore.NewWeighted(everything), rules: e,
		links: map[node]link{}, missing: map[node]time.Time{}, unsynced: unsynced{},
	}
	t.resetVerifier()
	return t
}

// resetVerifier picks a new write verifier, which makes clients resend their uncommitted writes. A
// newly exported tree starts with a new one, because another host may have served it meanwhile.
func (t *tree) resetVerifier() {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, _ = rand.Read(t.verifier[:]) // never fails
}

// writeVerifier returns the verifier for replies to WRITE and COMMIT.
func (t *tree) writeVerifier() [8]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.verifier
}

func (t *tree) export() Export {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rules
}

// drain waits until no request runs in the tree. It never releases the semaphore, which locks out
// requests that have looked up the tree but have not started yet.
func (t *tree) drain(ctx context.Context) error {
	t.closing.Store(true)
	if err := t.running.Acquire(ctx, everything); err != nil {
		return err
	}
	t.closeUnsynced()
	return nil
}

// remember stores the location of a node in the path cache.
func (t *tree) remember(n node, parent node, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.links) >= maxLinks {
		clear(t.links) // a search finds the nodes again when they are needed
		t.searched = time.Time{}
		t.cleared++
	}
	t.links[n] = link{parent, name}
	delete(t.missing, n)
}

// forget removes a deleted file from the path cache and closes its kept descriptor.
func (t *tree) forget(st *unix.Statx_t) {
	if st.Nlink > 1 && st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return // the file has other hard links
	}
	if f := t.take(nodeOf(st)); f != nil {
		_ = f.Close()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.links, nodeOf(st))
}

// move renames an entry and updates the path cache, so that a concurrent search does not miss it.
func (p *place) move(from, to string, parent node, name string) error {
	p.moving.RLock()
	defer p.moving.RUnlock()
	replaced, none := p.stat(to)
	moved, unknown := p.stat(from)
	if unknown == nil && moved.Mode&unix.S_IFMT == unix.S_IFDIR {
		p.mu.Lock()
		p.dirMoves++
		p.mu.Unlock()
	}
	if err := p.dir.Rename(from, to); err != nil {
		return err
	}
	if none == nil && nodeOf(&replaced) != nodeOf(&moved) {
		p.forget(&replaced)
	}
	if now, err := p.stat(to); err == nil {
		p.remember(nodeOf(&now), parent, name)
	}
	return nil
}

// cachedPath returns the path of a node according to the path cache. The root is ".".
func (t *tree) cachedPath(n, root node) (string, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var names []string
	for n != root {
		l, ok := t.links[n]
		if !ok || len(names) > maxDepth {
			return "", false
		}
		names = append(names, l.name)
		n = l.parent
	}
	slices.Reverse(names)
	return path.Join(append([]string{"."}, names...)...), true
}

// place is an open tree during one request.
type place struct {
	*tree
	dir  *os.Root
	dev  unix.Statx_t // of the root
	root node
	sync func(*os.File) error
}

// enter opens the directory that is now at the tree's path.
func (t *tree) enter() (*place, error) {
	dir, err := os.OpenRoot(t.path)
	if err != nil {
		return nil, statusJukebox // not mounted at this moment
	}
	p := &place{tree: t, dir: dir}
	if p.dev, err = p.stat("."); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	p.root = nodeOf(&p.dev)
	if t.export().Mount && !mounted(t.path, &p.dev) {
		// The file system was unmounted, and this is the directory underneath.
		return nil, errors.Join(statusJukebox, dir.Close())
	}
	return p, nil
}

// checkUnmoved returns statusJukebox unless the tree's path still leads to the directory that the
// request opened. Otherwise the request may have changed a copy that is no longer served.
func (p *place) checkUnmoved() error {
	fd, err := unix.Open(p.path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return statusJukebox
	}
	now, err := statOf(fd)
	if err = errors.Join(err, unix.Close(fd)); err != nil || nodeOf(&now) != p.root || now.Dev_major != p.dev.Dev_major || now.Dev_minor != p.dev.Dev_minor {
		return statusJukebox
	}
	return nil
}

// stat returns the attributes of an entry without following a symbolic link. It refuses entries on
// other file systems.
func (p *place) stat(name string) (unix.Statx_t, error) {
	f, err := p.dir.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return unix.Statx_t{}, err
	}
	st, err := p.statFile(f)
	return st, errors.Join(err, f.Close())
}

func (p *place) statFile(f *os.File) (unix.Statx_t, error) {
	st, err := statOf(int(f.Fd()))
	if err == nil && p.root != (node{}) && (st.Dev_major != p.dev.Dev_major || st.Dev_minor != p.dev.Dev_minor) {
		err = statusAcces
	}
	return st, err
}

// mounted reports whether path, whose attributes are st, is on another file system than its parent.
func mounted(path string, st *unix.Statx_t) bool {
	var above unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, filepath.Dir(path), 0, unix.STATX_BASIC_STATS, &above)
	return err == nil && (above.Dev_major != st.Dev_major || above.Dev_minor != st.Dev_minor)
}

func statOf(fd int) (unix.Statx_t, error) {
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st)
	if err == nil {
		fillBirthTime(fd, &st)
	}
	return st, err
}

// find returns the current path and attributes of a node, from the path cache or by a search. It
// returns statusStale if the node no longer exists.
func (p *place) find(n node) (string, unix.Statx_t, error) {
	if n == p.root {
		return ".", p.dev, nil
	}
	if name, st, err := p.findCached(n); !errors.Is(err, statusStale) || p.knownMissing(n) {
		return name, st, err
	}
	defer p.searches.Add(-1)
	if p.searches.Add(1) > maxSearches {
		return "", unix.Statx_t{}, statusJukebox
	}
	p.walking.Lock()
	defer p.walking.Unlock()
	// A search that ran while this request waited may have cached the node.
	if name, st, err := p.findCached(n); !errors.Is(err, statusStale) || p.knownMissing(n) {
		return name, st, err
	}
	return p.search(n)
}

// search walks the whole tree until it finds n, and caches a negative result.
func (p *place) search(n node) (string, unix.Statx_t, error) {
	began := time.Now()
	p.mu.Lock()
	dirMoves, cleared := p.dirMoves, p.cleared
	p.mu.Unlock()
	left := maxWalk
	name, st, err := p.walk(".", p.root, n, &left)
	if !errors.Is(err, statusStale) {
		return name, st, err
	}
	// The walk may have missed a file that was renamed meanwhile. move has cached such a file, but not
	// the contents of a renamed directory, so in that case the client must retry.
	p.moving.Lock()
	name, st, err = p.findCached(n)
	p.moving.Unlock()
	if !errors.Is(err, statusStale) {
		return name, st, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dirMoves != dirMoves {
		return "", unix.Statx_t{}, statusJukebox
	}
	if p.cleared == cleared {
		p.searched = began
	}
	if len(p.missing) >= maxLinks {
		clear(p.missing)
	}
	p.missing[n] = time.Now()
	return "", unix.Statx_t{}, statusStale
}

// findCached looks for a node at its cached path, and returns statusStale if it is not there.
func (p *place) findCached(n node) (string, unix.Statx_t, error) {
	name, ok := p.cachedPath(n, p.root)
	if !ok {
		return "", unix.Statx_t{}, statusStale
	}
	st, err := p.stat(name)
	if err == nil && nodeOf(&st) != n {
		err = statusStale
	}
	if isGone(err) {
		err = statusStale
	}
	return name, st, err
}

// knownMissing reports whether a recent search of the whole tree did not find the node.
func (p *place) knownMissing(n node) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, linked := p.links[n]
	at, missed := p.missing[n]
	return missed && time.Since(at) < missingFor || !linked && time.Since(p.searched) < missingFor
}

// isGone reports whether err means that an entry does not exist or is inaccessible. Other errors, such
// as running out of file descriptors, say nothing about the entry.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, statusAcces) || errors.Is(err, statusStale) ||
		errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENAMETOOLONG)
}

// walk searches below dir for wanted, depth first, and adds every entry it visits to the path cache.
func (p *place) walk(dir string, parent, wanted node, left *int) (string, unix.Statx_t, error) {
	names, err := p.names(dir)
	if err != nil {
		if isGone(err) {
			err = statusStale // the directory vanished during the walk
		}
		return "", unix.Statx_t{}, err
	}
	for _, entry := range names {
		if p.closing.Load() {
			return "", unix.Statx_t{}, statusJukebox
		}
		if *left--; *left < 0 {
			return "", unix.Statx_t{}, statusJukebox
		}
		name := path.Join(dir, entry)
		st, err := p.stat(name)
		if isGone(err) {
			continue
		}
		if err != nil {
			return "", unix.Statx_t{}, err
		}
		n := nodeOf(&st)
		p.remember(n, parent, entry)
		if n == wanted {
			return name, st, nil
		}
		if st.Mode&unix.S_IFMT != unix.S_IFDIR {
			continue
		}
		found, st, err := p.walk(name, n, wanted, left)
		if !errors.Is(err, statusStale) {
			p.remember(n, parent, entry) // the cache may have been cleared during the descent
			return found, st, err
		}
	}
	return "", unix.Statx_t{}, statusStale
}

// names lists a directory.
func (p *place) names(dir string) ([]string, error) {
	f, err := p.dir.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	names, err := f.Readdirnames(-1)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return names, errors.Join(err, f.Close())
}

// open opens a regular file and verifies that it is still the node n.
func (p *place) open(name string, n node, flags int) (*os.File, unix.Statx_t, error) {
	f, err := p.dir.OpenFile(name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, unix.Statx_t{}, err
	}
	st, err := p.statFile(f)
	switch {
	case err != nil:
	case nodeOf(&st) != n:
		err = statusStale
	case st.Mode&unix.S_IFMT != unix.S_IFREG:
		err = statusInval
	}
	if err != nil {
		return nil, st, errors.Join(err, f.Close())
	}
	return f, st, nil
}

// child validates name and returns its path below dir.
func child(dir, name string) (string, error) {
	switch {
	case len(name) > maxName:
		return "", statusNameTooLong
	case name == "" || name == "." || name == "..":
		return "", statusInval
	case strings.ContainsAny(name, "/\x00"):
		return "", statusInval
	}
	return path.Join(dir, name), nil
}
