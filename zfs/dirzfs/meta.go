package dirzfs

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
)

// Buckets of a pool's records; the store has its own.
var (
	bucketPool    = []byte("pool")    // guid, txg
	bucketDataset = []byte("ds")      // name -> datasetRec
	bucketName    = []byte("dsname")  // dataset GUID -> name
	bucketSnap    = []byte("snap")    // dataset GUID + txg -> snapRec
	bucketSnapID  = []byte("snapid")  // txg of a snapshot -> dataset GUID
	bucketMark    = []byte("mark")    // dataset GUID + name -> markRec
	bucketIndex   = []byte("idx")     // dataset GUID -> bucket of path -> stat
	bucketModes   = []byte("modes")   // dataset GUID -> bucket of path -> true mode, while Masked
	bucketPartial = []byte("partial") // dataset GUID -> partialRec
)

// datasetRec is the stored record of a dataset. At is the tree from which its live files start: they
// equal it wherever their signatures match the index. If Pending is set, the files still have to be
// changed to the tree Want.
type datasetRec struct {
	Name     string `json:"-"`
	GUID     zfs.GUID
	TXG      uint64
	Creation int64
	Props    map[string]string `json:",omitempty"` // shared with other readers: clone it before a change
	Origin   uint64            `json:",omitempty"` // createtxg of the snapshot it was cloned from

	At      tree.Hash `json:",omitzero"`
	Want    tree.Hash `json:",omitzero"`
	Pending bool      `json:",omitempty"`
	// Started is true if some files may already have been changed to Want.
	Started bool `json:",omitempty"`
	// Revert is true if live changes relative to At must be undone too: after a rollback, or after a
	// machine crash before the files were synced.
	Revert bool `json:",omitempty"`
	// Boot is the boot in which the files were written without a sync, "" if synced.
	Boot string `json:",omitempty"`
	// Masked is true if an older build cleared the files' write bits; see unmask.
	Masked bool `json:",omitempty"`
	// Inconsistent is true until the dataset's first receive has finished.
	Inconsistent bool `json:",omitempty"`
}

// snapRec is a snapshot.
type snapRec struct {
	Name       string
	GUID       zfs.GUID
	TXG        uint64
	Creation   int64
	Root       tree.Hash
	Referenced int64
	Written    int64            // bytes that its predecessor lacks
	Holds      map[string]int64 `json:",omitempty"` // tag -> unix seconds
	Dataset    zfs.GUID         `json:"-"`
}

// markRec is the stored record of a bookmark. Its reference to Root keeps the tree's objects, but not
// the chunks.
type markRec struct {
	Name     string `json:"-"`
	GUID     zfs.GUID
	TXG      uint64
	Creation int64
	Root     tree.Hash
}

// partialRec is the stored state of an interrupted receive.
type partialRec struct {
	Head  streamHead
	Snap  string // name of the snapshot to create
	Items int64  // number of stream items stored durably
	Bytes int64
}

// meta reads and writes the records of one transaction.
type meta struct {
	p  *pool
	tx *bolt.Tx
}

func idKey(ids ...uint64) (k []byte) {
	for _, id := range ids {
		k = binary.BigEndian.AppendUint64(k, id)
	}
	return k
}

func put[T any](b *bolt.Bucket, key []byte, v T) error {
	data, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode record: %w", err)
	}
	return b.Put(key, data)
}

func get[T any](b *bolt.Bucket, key []byte) (v T, ok bool, err error) {
	data := b.Get(key)
	if data == nil {
		return v, false, nil
	}
	if err := json.Unmarshal(data, &v); err != nil {
		return v, false, fmt.Errorf("decode record %q: %w", key, err)
	}
	return v, true, nil
}

func (m meta) create() error {
	for _, b := range [][]byte{bucketPool, bucketDataset, bucketName, bucketSnap, bucketSnapID, bucketMark, bucketIndex, bucketModes, bucketPartial} {
		if _, err := m.tx.CreateBucketIfNotExists(b); err != nil {
			return err
		}
	}
	return nil
}

func (m meta) number(key string) uint64 {
	v := m.tx.Bucket(bucketPool).Get([]byte(key))
	if len(v) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(v)
}

func (m meta) setNumber(key string, n uint64) error {
	return m.tx.Bucket(bucketPool).Put([]byte(key), idKey(n))
}

// nextTXG advances the pool's counter.
func (m meta) nextTXG() (uint64, error) {
	n := m.number("txg") + 1
	return n, m.setNumber("txg", n)
}

// dataset returns the record of the named dataset.
func (m meta) dataset(name string) (*datasetRec, error) {
	data := m.tx.Bucket(bucketDataset).Get([]byte(name))
	if data == nil {
		return nil, cmp.Or(zfs.ValidateDataset(name), fmt.Errorf("%w: %s", zfs.ErrNotExist, name))
	}
	d, err := m.p.datasets.decode(data)
	if err != nil {
		return nil, fmt.Errorf("decode record %q: %w", name, err)
	}
	d.Name = name
	return &d, nil
}

func (m meta) byGUID(id zfs.GUID) (*datasetRec, error) {
	name := m.tx.Bucket(bucketName).Get(idKey(uint64(id)))
	if name == nil {
		return nil, fmt.Errorf("%w: dataset %v", zfs.ErrNotExist, id)
	}
	return m.dataset(string(name))
}

func (m meta) putDataset(d *datasetRec) error {
	return errors.Join(put(m.tx.Bucket(bucketDataset), []byte(d.Name), d),
		m.tx.Bucket(bucketName).Put(idKey(uint64(d.GUID)), []byte(d.Name)))
}

// list reads all records whose key begins with prefix, in the order of their keys.
func list[T any](b *bolt.Bucket, prefix []byte, known *decoded[T], fill func(v *T, rest string)) ([]*T, error) {
	var all []*T
	c := b.Cursor()
	for k, data := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, data = c.Next() {
		v, err := known.decode(data)
		if err != nil {
			return nil, fmt.Errorf("decode record %q: %w", k, err)
		}
		fill(&v, string(k[len(prefix):]))
		all = append(all, &v)
	}
	return all, nil
}

// below returns the records of root, which must exist, and of all its descendants, sorted by name.
func (m meta) below(root string) ([]*datasetRec, error) {
	top, err := m.dataset(root)
	if err != nil {
		return nil, err
	}
	all, err := list(m.tx.Bucket(bucketDataset), []byte(root+"/"), &m.p.datasets, func(d *datasetRec, rest string) { d.Name = root + "/" + rest })
	return append([]*datasetRec{top}, all...), err
}

// cloneOf returns the name of one clone of a snapshot, or "" if there is none. It decodes only the
// records of clones.
func (m meta) cloneOf(s *snapRec) (string, error) {
	if _, may := m.p.origins.Load(s.TXG); !may {
		return "", nil
	}
	c := m.tx.Bucket(bucketDataset).Cursor()
	for name, data := c.First(); name != nil; name, data = c.Next() {
		if !bytes.Contains(data, []byte("Origin")) {
			continue
		}
		if d, err := m.dataset(string(name)); err != nil || d.Origin == s.TXG {
			return string(name), err
		}
	}
	return "", nil
}

// snapshots returns a dataset's snapshots, ordered by createtxg.
func (m meta) snapshots(ds zfs.GUID) ([]*snapRec, error) {
	return list(m.tx.Bucket(bucketSnap), idKey(uint64(ds)), &m.p.snapshots, func(s *snapRec, _ string) {
		s.Dataset, s.Holds = ds, maps.Clone(s.Holds)
	})
}

func (m meta) newest(ds zfs.GUID) (*snapRec, error) {
	list, err := m.snapshots(ds)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	return list[len(list)-1], nil
}

func (m meta) snapshot(ds *datasetRec, name string) (*snapRec, error) {
	list, err := m.snapshots(ds.GUID)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		if s.Name == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("%w: %s@%s", zfs.ErrNotExist, ds.Name, name)
}

// namedSnapshot finds "dataset@name".
func (m meta) namedSnapshot(full string) (*datasetRec, *snapRec, error) {
	name, snap, err := zfs.ValidateSnapshot(full)
	if err != nil {
		return nil, nil, err
	}
	d, err := m.dataset(name)
	if err != nil {
		return nil, nil, err
	}
	s, err := m.snapshot(d, snap)
	return d, s, err
}

// origin finds a snapshot by its createtxg, which no other snapshot of the pool has.
func (m meta) origin(txg uint64) (*snapRec, error) {
	ds := m.tx.Bucket(bucketSnapID).Get(idKey(txg))
	if ds == nil {
		return nil, fmt.Errorf("%w: snapshot of txg %d", zfs.ErrNotExist, txg)
	}
	s, ok, err := get[snapRec](m.tx.Bucket(bucketSnap), append(append([]byte(nil), ds...), idKey(txg)...))
	if err != nil || !ok {
		return nil, errors.Join(err, zfs.ErrNotExist)
	}
	s.Dataset = zfs.GUID(binary.BigEndian.Uint64(ds))
	return &s, nil
}

func (m meta) putSnapshot(s *snapRec) error {
	return errors.Join(put(m.tx.Bucket(bucketSnap), idKey(uint64(s.Dataset), s.TXG), s),
		m.tx.Bucket(bucketSnapID).Put(idKey(s.TXG), idKey(uint64(s.Dataset))))
}

func (m meta) deleteSnapshot(s *snapRec) error {
	return errors.Join(m.tx.Bucket(bucketSnap).Delete(idKey(uint64(s.Dataset), s.TXG)),
		m.tx.Bucket(bucketSnapID).Delete(idKey(s.TXG)))
}

// bookmarks returns a dataset's bookmarks, sorted by name.
func (m meta) bookmarks(ds zfs.GUID) ([]*markRec, error) {
	return list(m.tx.Bucket(bucketMark), idKey(uint64(ds)), &m.p.bookmarks, func(b *markRec, name string) { b.Name = name })
}

func markKey(ds zfs.GUID, name string) []byte { return append(idKey(uint64(ds)), name...) }

func (m meta) bookmark(ds *datasetRec, name string) (*markRec, error) {
	b, ok, err := get[markRec](m.tx.Bucket(bucketMark), markKey(ds.GUID, name))
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, fmt.Errorf("%w: %s#%s", zfs.ErrNotExist, ds.Name, name)
	}
	b.Name = name
	return &b, nil
}

func (m meta) partial(ds zfs.GUID) (*partialRec, error) {
	p, ok, err := get[partialRec](m.tx.Bucket(bucketPartial), idKey(uint64(ds)))
	if err != nil || !ok {
		return nil, err
	}
	return &p, nil
}

// base returns the snapshot on which a dataset's live files are based: its newest snapshot, or else
// its origin. If there is neither, it returns an empty record.
func (m meta) base(d *datasetRec) (*snapRec, error) {
	s, err := m.newest(d.GUID)
	if err == nil && s == nil && d.Origin != 0 {
		s, err = m.origin(d.Origin)
	}
	if err != nil || s == nil {
		return &snapRec{}, err
	}
	return s, nil
}

func unixTime(sec int64) time.Time { return time.Unix(sec, 0).UTC() }
