package dirzfs

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/zfs/dirzfs/internal/tree"
)

// knownDir caches the result of walking a directory. While its stamp is unchanged, so are its entries,
// apart from the content of its subdirectories.
type knownDir struct {
	ino   uint64
	stamp tree.Hash // hash of the entries' names and signatures
	hash  tree.Hash // hash of the directory object
	bytes int64
	nodes int64
	below []tree.Entry // its subdirectories, with name and content only
	whole bool         // all descendant directories are cached too
}

// listing is the names in a directory with their stat results.
type listing struct {
	names []string
	stats []unix.Stat_t // Mode is 0 for an entry that vanished meanwhile
	stamp tree.Hash
}

func (d *dir) list() (*listing, error) {
	names, err := d.names()
	if err != nil {
		return nil, err
	}
	l := &listing{names: names, stats: make([]unix.Stat_t, len(names))}
	stamp := make([]byte, 0, 64*len(names))
	for i, name := range names {
		if l.stats[i], err = d.stat(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		s := signatureOf(&l.stats[i])
		stamp = append(append(append(stamp, name...), 0), s[:]...)
	}
	l.stamp = tree.Sum(stamp)
	return l, nil
}

// walkCached is the fast path of walker.dir for a directory whose entries are unchanged. It only
// descends into the subdirectories.
func (w *walker) walkCached(ctx context.Context, d *dir, k knownDir) (h tree.Hash, bytes, nodes int64, err error) {
	changed := map[string]tree.Entry{}
	below := make([]tree.Entry, len(k.below))
	for i, old := range k.below {
		e := old
		if err := w.descend(ctx, d, e.Name, &e, &old); err != nil {
			return h, 0, 0, err
		}
		if below[i] = e; e.Child != old.Child {
			changed[e.Name] = e
		}
	}
	if len(changed) > 0 {
		list, err := tree.ReadDir(k.hash, w.p.store.Object)
		if err != nil {
			return h, 0, 0, err
		}
		for i, e := range list {
			if c, ok := changed[e.Name]; ok {
				list[i].Child, list[i].Bytes, list[i].Nodes = c.Child, c.Bytes, c.Nodes
			}
		}
		if k.hash, k.bytes, k.nodes, err = tree.PutDir(list, w.putNew); err != nil {
			return h, 0, 0, err
		}
		k.below = below
	}
	w.cacheDir(d, k)
	return k.hash, k.bytes, k.nodes, nil
}

// cacheIfStable caches a directory whose read started at begun, if all its signatures can be trusted.
// A directory with hard links is not cached, because they depend on other directories.
func (w *walker) cacheIfStable(d *dir, s *scan, begun int64, k knownDir) {
	for i := range s.stats {
		st, e := &s.stats[i], s.found[i]
		if e == nil || !isStable(st, begun) || e.Kind != tree.Dir && st.Nlink > 1 {
			return
		}
		if e.Kind == tree.Dir {
			k.below = append(k.below, tree.Entry{Name: e.Name, Kind: tree.Dir, Child: e.Child, Bytes: e.Bytes, Nodes: e.Nodes})
		}
	}
	k.stamp = s.stamp
	w.cacheDir(d, k)
}

// uncacheTree removes a vanished directory and its descendants from the cache. It may have been moved,
// and may be moved back later.
func (w *walker) uncacheTree(path string) {
	maps.DeleteFunc(w.seen, func(dir string, _ knownDir) bool { return strings.HasPrefix(dir+"/", path+"/") })
}

func (w *walker) cacheDir(d *dir, k knownDir) {
	k.whole = !slices.ContainsFunc(k.below, func(e tree.Entry) bool { return !w.seen[d.path(e.Name)].whole })
	w.seen[d.rel] = k
}
