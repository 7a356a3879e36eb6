package dirzfs

import (
	"bytes"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
)

// A dataset's index maps each path to the signature that the live node had when it last equalled the
// node at that path in the tree datasetRec.At.

// granularity is the coarsest resolution assumed for file timestamps. A node that changed less than
// this before it was read could change again with the same ctime, so its signature is not trusted.
const granularity = 20e6 // ns

// indexKey returns an entry's key in the index: parent path, NUL, name. That keeps a directory's
// entries adjacent. The root's key is "/", NUL.
func (d *dir) indexKey(name string) string {
	if name == "" {
		return "/\x00"
	}
	return d.rel + "\x00" + name
}

func subBucket(tx *bolt.Tx, parent []byte, ds zfs.GUID) *bolt.Bucket {
	return tx.Bucket(parent).Bucket(idKey(uint64(ds)))
}

func dropSubBucket(tx *bolt.Tx, parent []byte, ds zfs.GUID) error {
	if subBucket(tx, parent, ds) == nil {
		return nil
	}
	return tx.Bucket(parent).DeleteBucket(idKey(uint64(ds)))
}

// loadIndex returns the indexed signatures of one directory's entries, by name.
func (p *pool) loadIndex(ds zfs.GUID, dir string) (map[string]signature, error) {
	list := map[string]signature{}
	err := p.db.View(func(tx *bolt.Tx) error {
		b := subBucket(tx, bucketIndex, ds)
		if b == nil {
			return nil
		}
		prefix := []byte(dir + "\x00")
		c := b.Cursor()
		for k, v := c.Seek(prefix); k != nil && bytes.HasPrefix(k, prefix); k, v = c.Next() {
			list[string(k[len(prefix):])] = signature(v)
		}
		return nil
	})
	return list, err
}

// indexChange collects the index updates of a walk or an apply. The zero value is empty.
type indexChange struct {
	put  map[string]signature
	drop [][]byte
	gone []string // directories whose whole subtree is removed
}

func (c *indexChange) set(d *dir, name string, s signature) {
	if c.put == nil {
		c.put = map[string]signature{}
	}
	c.put[d.indexKey(name)] = s
}

func (c *indexChange) forget(d *dir, name string) { c.drop = append(c.drop, []byte(d.indexKey(name))) }

// remove drops the index entries of a deleted node and of its descendants.
func (c *indexChange) remove(d *dir, name string, was *tree.Entry) {
	c.forget(d, name)
	if was.Kind == tree.Dir {
		c.gone = append(c.gone, d.path(name))
	}
}

func (c *indexChange) write(tx *bolt.Tx, ds zfs.GUID) error {
	if len(c.put)+len(c.drop)+len(c.gone) == 0 {
		return nil
	}
	b, err := tx.Bucket(bucketIndex).CreateBucketIfNotExists(idKey(uint64(ds)))
	if err != nil {
		return err
	}
	for _, dir := range c.gone {
		if err := dropDir(b, dir); err != nil {
			return err
		}
	}
	for _, k := range c.drop {
		if err := b.Delete(k); err != nil {
			return err
		}
	}
	for _, k := range slices.Sorted(maps.Keys(c.put)) { // sorted, because bbolt shifts all greater keys on each insert
		if len(k) > bolt.MaxKeySize {
			continue // a node without an index entry is simply read again
		}
		s := c.put[k]
		if err := b.Put([]byte(k), s[:]); err != nil {
			return err
		}
	}
	return nil
}

func dropDir(b *bolt.Bucket, dir string) error {
	for _, prefix := range [][]byte{[]byte(dir + "\x00"), []byte(dir + "/")} {
		var keys [][]byte
		c := b.Cursor()
		for k, _ := c.Seek(prefix); k != nil && bytes.HasPrefix(k, prefix); k, _ = c.Next() {
			keys = append(keys, bytes.Clone(k))
		}
		for _, k := range keys {
			if err := b.Delete(k); err != nil {
				return err
			}
		}
	}
	return nil
}

// bootKey stores the id of the boot in which the pool was last opened.
var bootKey = []byte("boot")

// distrustIndexes discards all signatures after a reboot, because a power loss can leave a file with
// new content and old timestamps, or the reverse.
func (m meta) distrustIndexes() error {
	b := m.tx.Bucket(bucketPool)
	if string(b.Get(bootKey)) == m.p.boot {
		return nil
	}
	if err := m.tx.DeleteBucket(bucketIndex); err != nil {
		return err
	}
	if _, err := m.tx.CreateBucket(bucketIndex); err != nil {
		return err
	}
	return b.Put(bootKey, []byte(m.p.boot))
}

// isStable reports whether a node last changed long enough ago that any later change will alter its
// signature.
func isStable(st *unix.Stat_t, now int64) bool {
	return st.Ctim.Nano()+granularity < now
}
