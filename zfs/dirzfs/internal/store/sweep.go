package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs/dirzfs/internal/tree"
)

// sweeper is the state of one call of Sweep.
type sweeper struct {
	s     *Store
	holes []loc            // positions of the deleted chunks
	died  map[uint32]int64 // deleted bytes by pack
	empty []uint32         // packs without chunks
}

// Sweep deletes unreferenced objects and chunks: first their records, then their data. A crash in
// between leaks the space until the whole pack is removed.
func (s *Store) Sweep() error {
	s.gate.Lock()
	defer s.gate.Unlock()
	var dead [][]byte
	err := s.db.View(func(tx *bolt.Tx) error {
		return tx.Bucket(bucketDead).ForEach(func(k, _ []byte) error { dead = append(dead, bytes.Clone(k)); return nil })
	})
	if err != nil || len(dead) == 0 {
		return err
	}
	w := &sweeper{s: s, died: map[uint32]int64{}}
	err = s.db.Update(func(tx *bolt.Tx) error {
		for _, k := range dead {
			if err := w.deleteIfUnused(tx, k); err != nil {
				return err
			}
		}
		return w.updatePacks(tx)
	})
	if err != nil {
		return err
	}
	for _, at := range w.holes {
		s.used.Add(-int64(at.len))
	}
	s.packs.punch(w.holes)
	var errs []error
	for _, id := range w.empty {
		errs = append(errs, os.RemoveAll(s.packs.path(id)))
	}
	return errors.Join(errs...)
}

// deleteIfUnused deletes a marked object or chunk, unless it has been referenced again or is pinned.
func (w *sweeper) deleteIfUnused(tx *bolt.Tx, key []byte) error {
	var err error
	if h := tree.Hash(key[1:]); key[0] == 'o' {
		if counts, ok := refCounts(tx, h); ok && counts == [2]uint32{} {
			err = errors.Join(tx.Bucket(bucketObject).Delete(h[:]), tx.Bucket(bucketRef).Delete(h[:]))
		}
	} else if w.s.pinned(h) {
		return nil // keep the mark, in case the pinning batch is not committed
	} else if v := tx.Bucket(bucketChunk).Get(h[:]); v != nil {
		if refs, at := decodeChunk(v); refs == 0 {
			w.holes, w.died[at.pack] = append(w.holes, at), w.died[at.pack]+int64(at.len)
			err = tx.Bucket(bucketChunk).Delete(h[:])
		}
	}
	return errors.Join(err, tx.Bucket(bucketDead).Delete(key))
}

func (w *sweeper) updatePacks(tx *bolt.Tx) error {
	for id, died := range w.died {
		key := binary.BigEndian.AppendUint32(nil, id)
		size, live := decodePair(tx.Bucket(bucketPack).Get(key))
		var err error
		if live == died && w.s.packs.retire(id) {
			w.empty = append(w.empty, id)
			err = tx.Bucket(bucketPack).Delete(key)
		} else {
			err = tx.Bucket(bucketPack).Put(key, encodePair(size, live-died))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
