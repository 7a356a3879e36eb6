package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs/dirzfs/internal/tree"
)

// Batch collects chunks and objects for one transaction. Chunk, Object and Get are safe for concurrent
// use; the other methods are not.
type Batch struct {
	s *Store

	mu      sync.Mutex
	chunks  map[tree.Hash]loc // written by this batch
	pins    map[tree.Hash]struct{}
	claimed map[tree.Hash]struct{} // chunks already passed to Chunk
	objects map[tree.Hash][]byte
	bytes   int64 // written, not committed
	w       *writer
}

// NewBatch starts an empty batch.
func (s *Store) NewBatch() *Batch {
	return &Batch{
		s: s, chunks: map[tree.Hash]loc{}, pins: map[tree.Hash]struct{}{}, claimed: map[tree.Hash]struct{}{},
		objects: map[tree.Hash][]byte{},
	}
}

// Chunk adds a chunk whose hash is h. It does not retain data. It returns zfs.ErrNoSpace if the store
// is full.
func (b *Batch) Chunk(h tree.Hash, data []byte) error {
	w, ok := b.claim(h)
	if !ok {
		return nil
	}
	exists, err := b.s.pinExisting(h)
	if err != nil {
		return err
	}
	if exists {
		b.mu.Lock()
		b.pins[h] = struct{}{}
		b.mu.Unlock()
		return nil
	}
	if err := b.s.reserve(len(data)); err != nil {
		return err
	}
	at, err := w.append(data)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes += int64(len(data))
	if err == nil {
		b.chunks[h] = at
	}
	return err
}

func (b *Batch) claim(h tree.Hash) (*writer, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.claimed[h]; ok {
		return nil, false
	}
	b.claimed[h] = struct{}{}
	if b.w == nil {
		b.w = b.s.packs.newWriter()
	}
	return b.w, true
}

// Object adds an object whose hash is h. It is a tree.Putter.
func (b *Batch) Object(h tree.Hash, payload []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.objects[h] = payload
	return nil
}

// Get reads an object from the batch or the store. It is a tree.Getter.
func (b *Batch) Get(h tree.Hash) ([]byte, error) {
	b.mu.Lock()
	payload, ok := b.objects[h]
	b.mu.Unlock()
	if ok {
		return payload, nil
	}
	return b.s.Object(h)
}

// Commit syncs the chunks and then, in one transaction, writes the batch's records and calls fn, which
// should add references to them. It closes the batch. If the transaction fails, nothing has changed.
func (b *Batch) Commit(fn func(tx *bolt.Tx) error) error {
	var live int64
	var err error
	if b.w != nil {
		err = b.w.sync()
	}
	if err == nil {
		err = b.s.db.Update(func(tx *bolt.Tx) (err error) {
			if live, err = b.merge(tx); err != nil {
				return err
			}
			if err := fn(tx); err != nil {
				return err
			}
			return b.markUnused(tx)
		})
	}
	if err != nil {
		return errors.Join(err, b.Close())
	}
	b.s.used.Add(live)
	if b.w != nil {
		b.w.committed = b.w.next
	}
	return b.Close()
}

// Close discards any uncommitted data and releases the batch's pins.
func (b *Batch) Close() error {
	b.s.unpin(b.pins)
	b.s.pending.Add(-b.bytes)
	w := b.w
	b.pins, b.bytes, b.w = nil, 0, nil
	if w == nil {
		return nil
	}
	return w.close(w.committed)
}

// merge writes the records, without references, and counts the bytes of new chunks.
func (b *Batch) merge(tx *bolt.Tx) (live int64, err error) {
	for _, h := range sortedHashes(b.objects) {
		if _, ok := refCounts(tx, h); ok {
			continue
		}
		if err := errors.Join(tx.Bucket(bucketObject).Put(h[:], b.objects[h]), putCounts(tx, h, [2]uint32{})); err != nil {
			return 0, err
		}
	}
	if len(b.chunks) == 0 {
		return 0, nil
	}
	for _, h := range sortedHashes(b.chunks) {
		if tx.Bucket(bucketChunk).Get(h[:]) != nil {
			continue // another batch stored it first; this copy is wasted space
		}
		live += int64(b.chunks[h].len)
		if err := tx.Bucket(bucketChunk).Put(h[:], encodeChunk(0, b.chunks[h])); err != nil {
			return 0, err
		}
	}
	key, old := binary.BigEndian.AppendUint32(nil, b.w.id), int64(0)
	if v := tx.Bucket(bucketPack).Get(key); v != nil {
		_, old = decodePair(v)
	}
	return live, tx.Bucket(bucketPack).Put(key, encodePair(b.w.next, old+live))
}

// sortedHashes returns the keys of m in ascending order. That is the fastest order for inserts,
// because bbolt shifts all greater keys on each one.
func sortedHashes[V any](m map[tree.Hash]V) []tree.Hash {
	return slices.SortedFunc(maps.Keys(m), func(a, b tree.Hash) int { return bytes.Compare(a[:], b[:]) })
}

// Stage gives the owner a reference to everything in the batch, so that it
// survives until DropStage.
func (b *Batch) Stage(tx *bolt.Tx, owner uint64) error {
	prefix := binary.BigEndian.AppendUint64(nil, owner)
	for _, h := range sortedHashes(b.claimed) {
		if err := stageOne(tx, prefix, 'c', h, func() error { return refChunk(tx, h) }); err != nil {
			return err
		}
	}
	for _, h := range sortedHashes(b.objects) {
		if err := stageOne(tx, prefix, 'o', h, func() error { return Ref(tx, h, Full) }); err != nil {
			return err
		}
	}
	return nil
}

func stageOne(tx *bolt.Tx, prefix []byte, kind byte, h tree.Hash, ref func() error) error {
	key := append(append(slices.Clone(prefix), kind), h[:]...)
	if tx.Bucket(bucketStage).Get(key) != nil {
		return nil
	}
	if err := ref(); err != nil {
		return err
	}
	return tx.Bucket(bucketStage).Put(key, []byte{})
}

// markUnused marks the batch's unreferenced chunks and objects for Sweep.
func (b *Batch) markUnused(tx *bolt.Tx) error {
	for _, h := range sortedHashes(b.chunks) {
		if refs, _ := decodeChunk(tx.Bucket(bucketChunk).Get(h[:])); refs == 0 {
			if err := markDead(tx, 'c', h); err != nil {
				return err
			}
		}
	}
	for _, h := range sortedHashes(b.objects) {
		if counts, _ := refCounts(tx, h); counts == [2]uint32{} {
			if err := markDead(tx, 'o', h); err != nil {
				return err
			}
		}
	}
	return nil
}
