package dirzfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// walker builds a tree from the live files of a dataset. It stats every node and reads only those
// whose signature differs from the index.
type walker struct {
	p     *pool
	ds    *datasetRec
	batch *store.Batch
	// keep is true if chunks are stored, and false if they are only hashed.
	keep bool

	mu    sync.Mutex
	index indexChange
	links map[uint64]string // inode -> first path, of files with several names
	root  bool              // the process runs as root
	// known caches the directories of the previous walk by path, and seen those of this walk.
	known, seen map[string]knownDir
	dirty       map[string]bool // directories that may have changed; nil means all
}

// walked is the result of a walk.
type walked struct {
	root  tree.Hash
	top   tree.Entry
	index indexChange
}

// walk builds the tree of a dataset's live files. It adds the objects to batch, and the chunks too if
// keep is set. The caller commits the batch.
func (p *pool) walk(ctx context.Context, ds *datasetRec, batch *store.Batch, keep bool) (_ *walked, err error) {
	// A snapshot and a rollback need the exact state, so they request a full walk.
	known, dirty := p.tracker.begin(ds.GUID, keep || ds.Revert)
	defer func() {
		if err != nil {
			p.tracker.abort(ds.GUID, dirty)
		}
	}()
	if len(known) == 0 { // first walk: one syncfs is faster than syncing many dirty files one by one
		if err := p.syncFiles(); err != nil {
			return nil, err
		}
	}
	top, err := p.openHead(ds)
	if err != nil {
		return nil, err
	}
	defer top.close()
	w := &walker{p: p, ds: ds, batch: batch, keep: keep, links: map[uint64]string{}, root: os.Geteuid() == 0,
		known: known, dirty: dirty, seen: known}
	if dirty == nil {
		w.seen = map[string]knownDir{}
	}
	base, err := p.treeRoot(ds.At)
	if err != nil {
		return nil, err
	}
	index, err := p.loadIndex(ds.GUID, "/")
	if err != nil {
		return nil, err
	}
	sig, ok := index[""]
	st, err := top.stat("")
	if err != nil {
		return nil, err
	}
	e, err := w.node(ctx, top, "", &st, seen{base, sig, ok})
	if err != nil {
		return nil, err
	}
	if dirty != nil && len(w.links) > 0 { // hard links: a file may have been changed through another directory
		p.tracker.forget(ds.GUID)
		return p.walk(ctx, ds, batch, keep)
	}
	p.tracker.end(ds.GUID, w.seen)
	h, err := tree.PutRoot(*e, batch.Object)
	return &walked{root: h, top: *e, index: w.index}, err
}

// treeRoot reads a root entry; nil for the zero hash.
func (p *pool) treeRoot(h tree.Hash) (*tree.Entry, error) {
	if h.IsZero() {
		return nil, nil
	}
	e, err := tree.Root(h, p.store.Object)
	return &e, err
}

// seen is the recorded state of a path: its entry in the tree At and its signature in the index.
type seen struct {
	base  *tree.Entry
	sig   signature
	known bool
}

func (s seen) unchanged(st *unix.Stat_t) bool {
	kind, ok := kindOf(st)
	return ok && s.known && s.base != nil && s.base.Kind == kind && s.sig == signatureOf(st)
}

// node reads one node. d is its parent, or itself when name is "". A nil entry
// means that the node vanished or is not stored.
func (w *walker) node(ctx context.Context, d *dir, name string, st *unix.Stat_t, before seen) (*tree.Entry, error) {
	kind, ok := kindOf(st)
	if !ok {
		return nil, nil
	}
	e, err := w.entry(ctx, d, name, kind, st, before)
	if e == nil || err != nil || kind != tree.Dir {
		return e, err
	}
	return e, w.descend(ctx, d, name, e, before.base)
}

func (w *walker) entry(ctx context.Context, d *dir, name string, kind tree.Kind, st *unix.Stat_t, before seen) (*tree.Entry, error) {
	if before.unchanged(st) {
		clone := *before.base
		return &clone, nil
	}
	return w.read(ctx, d, name, kind, st, before.base)
}

// descend walks a directory and sets Child, Bytes and Nodes in its entry e.
func (w *walker) descend(ctx context.Context, d *dir, name string, e, base *tree.Entry) error {
	sub := d
	if name != "" {
		var err error
		if sub, err = d.openDir(name); err != nil {
			return err
		}
		defer sub.close()
	}
	var child tree.Hash
	if base != nil && base.Kind == tree.Dir {
		child = base.Child
	}
	h, bytes, nodes, err := w.dir(ctx, sub, child)
	e.Child, e.Bytes, e.Nodes = h, bytes, nodes+1
	return err
}

// dir reads a directory's entries, files in parallel.
func (w *walker) dir(ctx context.Context, d *dir, base tree.Hash) (h tree.Hash, bytes, nodes int64, err error) {
	if err := ctx.Err(); err != nil {
		return h, 0, 0, err
	}
	st, err := d.stat("")
	if err != nil {
		return h, 0, 0, err
	}
	k := w.known[d.rel]
	if k.whole && k.ino == st.Ino && k.hash == base && w.dirty != nil && !w.dirty[d.rel] {
		return k.hash, k.bytes, k.nodes, nil
	}
	delete(w.seen, d.rel)
	w.p.tracker.watch(w.ds.GUID, d) // before reading, so that no change is missed
	w.p.step("directory read")
	begun := time.Now().UnixNano()
	l, err := d.list()
	if err != nil {
		return h, 0, 0, err
	}
	if k.ino == st.Ino && k.stamp == l.stamp && k.hash == base {
		return w.walkCached(ctx, d, k)
	}
	s, err := w.scan(d, base, l)
	if err != nil {
		return h, 0, 0, err
	}
	if err := w.visitAll(ctx, d, s); err != nil {
		return h, 0, 0, err
	}
	if h, bytes, nodes, err = s.put(w, d); err == nil {
		w.cacheIfStable(d, s, begun, knownDir{ino: st.Ino, hash: h, bytes: bytes, nodes: nodes})
	}
	return h, bytes, nodes, err
}

func (w *walker) visitAll(ctx context.Context, d *dir, s *scan) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.NumCPU())
	for i, name := range s.names {
		if err := w.visit(ctx, g, d, s, i, name); err != nil {
			return errors.Join(err, g.Wait())
		}
	}
	return g.Wait()
}

// scan is the state of one directory during its walk.
type scan struct {
	*listing
	base  map[string]*tree.Entry
	known map[string]signature
	found []*tree.Entry
}

func (w *walker) scan(d *dir, base tree.Hash, l *listing) (*scan, error) {
	entries, err := tree.ReadDir(base, w.p.store.Object)
	if err != nil {
		return nil, err
	}
	s := &scan{listing: l, base: make(map[string]*tree.Entry, len(entries)), found: make([]*tree.Entry, len(l.names))}
	for i := range entries {
		s.base[entries[i].Name] = &entries[i]
	}
	s.known, err = w.p.loadIndex(w.ds.GUID, d.rel)
	return s, err
}

// visit processes entry i of a directory. It handles directories and unchanged nodes directly, and
// reads other nodes on a goroutine of g.
func (w *walker) visit(ctx context.Context, g *errgroup.Group, d *dir, s *scan, i int, name string) error {
	sig, known := s.known[name]
	before := seen{s.base[name], sig, known}
	st := &s.stats[i]
	kind, ok := kindOf(st)
	if !ok {
		return nil
	}
	link := w.link(d, name, kind, st)
	work := func() error {
		e, err := w.node(ctx, d, name, st, before)
		if e != nil {
			e.Name, e.Link = name, w.linkOf(link, e, d.path(name))
		}
		s.found[i] = e
		return err
	}
	if kind == tree.Dir || before.unchanged(st) {
		return work()
	}
	g.Go(work)
	return nil
}

// link returns the first path, in walk order, of a node with several hard links, and "" for other
// nodes. If that path is too long to store, the links become independent files.
func (w *walker) link(d *dir, name string, kind tree.Kind, st *unix.Stat_t) string {
	if kind == tree.Dir || st.Nlink < 2 {
		return ""
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.links[st.Ino]; !ok {
		w.links[st.Ino] = d.path(name)
	}
	if first := w.links[st.Ino]; len(first) <= tree.MaxPath {
		return first
	}
	return ""
}

// linkOf returns the value for e.Link. An entry that is recorded as linking to itself keeps that
// value, so that the removal of its other names does not count as a change of this one.
func (w *walker) linkOf(link string, e *tree.Entry, own string) string {
	if link == "" && e.Link == own {
		return own
	}
	return link
}

// put adds the directory's objects to the batch, and drops removed entries from the index and the
// cache.
func (s *scan) put(w *walker, d *dir) (h tree.Hash, bytes, nodes int64, err error) {
	var list []tree.Entry
	live := make(map[string]tree.Kind, len(s.names))
	for _, e := range s.found {
		if e != nil {
			list = append(list, *e)
			live[e.Name] = e.Kind
		}
	}
	for name, b := range s.base {
		kind, ok := live[name]
		if b.Kind == tree.Dir && kind != tree.Dir {
			w.uncacheTree(d.path(name))
		}
		if ok {
			continue
		}
		if !w.root && (b.Kind == tree.CharDevice || b.Kind == tree.BlockDevice) {
			list = append(list, *b) // an unprivileged process never created it, so this is no change
			continue
		}
		w.mu.Lock()
		w.index.remove(d, name, b)
		w.mu.Unlock()
	}
	slices.SortFunc(list, func(a, b tree.Entry) int { return strings.Compare(a.Name, b.Name) })
	return tree.PutDir(list, w.putNew)
}

func (w *walker) putNew(h tree.Hash, payload []byte) error { return w.batch.Object(h, payload) }

// read builds the entry of a new or changed node. It retries if the node changes during the read.
func (w *walker) read(ctx context.Context, d *dir, name string, kind tree.Kind, st *unix.Stat_t, base *tree.Entry) (e *tree.Entry, err error) {
	for try := range readTries {
		begun := time.Now().UnixNano()
		if e, err = w.readOnce(ctx, d, name, kind, base); err != nil || e == nil {
			break
		}
		after, statErr := d.stat(name)
		if statErr == nil && signatureOf(&after) == signatureOf(st) {
			w.remember(d, name, e, base, st, begun)
			return e, nil
		}
		if statErr != nil || try == readTries-1 {
			break
		}
		*st = after
		if k, ok := kindOf(st); !ok || k != kind {
			return nil, nil // replaced by a node of another kind during the read: treat it as deleted
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && e != nil && w.keep {
		w.forget(d, name)
	}
	if err == nil && e != nil && kind == tree.File {
		w.p.log.Warn("file kept changing while it was read", "dataset", w.ds.Name, "path", d.path(name))
	}
	return e, err
}

// readTries bounds how often a file that changes is read again.
const readTries = 3

// remember puts the node's signature into the index, if it can be trusted.
func (w *walker) remember(d *dir, name string, e, base *tree.Entry, st *unix.Stat_t, begun int64) {
	if !isStable(st, begun) {
		if w.keep {
			w.forget(d, name)
		}
		return
	}
	if !w.keep && (base == nil || !sameNode(e, base)) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index.set(d, name, signatureOf(st))
}

// forget drops the indexed signature of a node that was read again but whose new signature cannot be
// trusted. Otherwise the old signature would be associated with the new entry.
func (w *walker) forget(d *dir, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index.forget(d, name)
}

func (w *walker) readOnce(ctx context.Context, d *dir, name string, kind tree.Kind, base *tree.Entry) (*tree.Entry, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	st, err := d.stat(name)
	if err != nil {
		return nil, err
	}
	e := &tree.Entry{Name: name, Kind: kind, UID: st.Uid, GID: st.Gid, Mode: st.Mode & 0o7777, MTime: st.Mtim.Nano(), Nodes: 1}
	w.restoreOwner(e, base)
	if e.Xattrs, err = d.xattrs(name, kind); err != nil {
		return nil, err
	}
	switch kind {
	case tree.File:
		return e, w.content(ctx, d, name, e)
	case tree.Symlink:
		buf := make([]byte, 4096)
		n, err := unix.Readlinkat(d.fd(), name, buf)
		e.Target = string(buf[:max(n, 0)])
		return e, err
	case tree.CharDevice, tree.BlockDevice:
		e.Rdev = st.Rdev
	}
	return e, nil
}

// restoreOwner copies from base the attributes that an unprivileged process could not set on the live
// file: owner, group, and the setuid and setgid bits.
func (w *walker) restoreOwner(e, base *tree.Entry) {
	if w.root || base == nil || base.Kind != e.Kind || int(e.UID) != os.Geteuid() {
		return
	}
	e.UID, e.GID = base.UID, base.GID
	if e.Mode == liveMode(base.Mode, false) {
		e.Mode = base.Mode
	}
}

// liveMode returns the mode for a live file. It clears setuid and setgid unless the process runs as
// root.
func liveMode(mode uint32, root bool) uint32 {
	if root {
		return mode
	}
	return mode &^ 0o6000
}

// sameNode reports whether two entries are equal, ignoring the name, the link and a directory's
// content, which the walk computes afresh.
func sameNode(a, b *tree.Entry) bool {
	x, y := *a, *b
	x.Child, x.Bytes, x.Nodes, x.Link, x.Name = y.Child, y.Bytes, y.Nodes, y.Link, y.Name
	return fmt.Sprint(x) == fmt.Sprint(y)
}
