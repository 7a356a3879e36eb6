package dirzfs

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// Scrub verifies a pool: every stored chunk against its hash, every reference count
// against what refers to it, every dataset's files in exactly one place. An error
// means damage or a bug.
func (h *Host) Scrub(ctx context.Context, name string) error {
	return h.onPool(ctx, "scrub", name, func(p *pool) error {
		err := p.view(func(m meta) error {
			c := &scrubber{tx: m.tx, objects: map[tree.Hash][2]uint32{}, chunks: map[tree.Hash]uint32{}}
			return errors.Join(c.countAll(m), c.compareObjects(), c.compareChunks(p.store))
		})
		if err != nil {
			return fmt.Errorf("%w: %w", zfs.ErrPoolUnavailable, err)
		}
		return nil
	})
}

// scrubber counts references as they should be. It reads the records by itself.
type scrubber struct {
	tx      *bolt.Tx
	objects map[tree.Hash][2]uint32 // full, meta
	chunks  map[tree.Hash]uint32
}

func (c *scrubber) countAll(m meta) error {
	all, err := m.below(m.p.name)
	for _, ds := range all {
		_, _, headErr := m.p.findHead(ds)
		snaps, snapErr := m.snapshots(ds.GUID)
		marks, markErr := m.bookmarks(ds.GUID)
		err = errors.Join(err, headErr, snapErr, markErr, c.count(ds.At, store.Full), c.count(ds.Want, store.Full))
		for _, s := range snaps {
			err = errors.Join(err, c.count(s.Root, store.Full))
		}
		for _, b := range marks {
			err = errors.Join(err, c.count(b.Root, store.Meta))
		}
	}
	return errors.Join(err, c.tx.Bucket([]byte("stage")).ForEach(func(k, _ []byte) error {
		if k[8] == 'c' {
			c.chunks[tree.Hash(k[9:])]++
			return nil
		}
		return c.count(tree.Hash(k[9:]), store.Full)
	}))
}

func (c *scrubber) count(h tree.Hash, class store.Class) error {
	if h.IsZero() {
		return nil
	}
	n := c.objects[h]
	n[class]++
	c.objects[h] = n
	if n[class] > 1 {
		return nil
	}
	payload, err := store.ObjectIn(c.tx, h)
	if err != nil {
		return err
	}
	objects, chunks, err := tree.Children(payload)
	for _, o := range objects {
		err = errors.Join(err, c.count(o, class))
	}
	for _, h := range chunks {
		if class == store.Full {
			c.chunks[h]++
		}
	}
	return err
}

func (c *scrubber) isDead(kind byte, h tree.Hash) error {
	if c.tx.Bucket([]byte("dead")).Get(append([]byte{kind}, h[:]...)) == nil {
		return fmt.Errorf("%c %s has no references and would never be swept", kind, h)
	}
	return nil
}

func (c *scrubber) compareObjects() error {
	return c.tx.Bucket([]byte("ref")).ForEach(func(k, v []byte) error {
		h := tree.Hash(k)
		have := [2]uint32{binary.BigEndian.Uint32(v), binary.BigEndian.Uint32(v[4:])}
		if want := c.objects[h]; have != want {
			return fmt.Errorf("object %s: counted %v, reached %v", h, have, want)
		}
		if have == [2]uint32{} {
			return c.isDead('o', h)
		}
		return nil
	})
}

// compareChunks reads all chunks, too, and sums up what each pack should have.
func (c *scrubber) compareChunks(s *store.Store) error {
	live, buf := map[uint32]uint64{}, make([]byte, tree.ChunkSize)
	err := c.tx.Bucket([]byte("chunk")).ForEach(func(k, v []byte) error {
		h, refs := tree.Hash(k), binary.BigEndian.Uint32(v)
		if refs != c.chunks[h] {
			return fmt.Errorf("chunk %s: counted %d, reached %d", h, refs, c.chunks[h])
		}
		delete(c.chunks, h)
		live[binary.BigEndian.Uint32(v[4:])] += uint64(binary.BigEndian.Uint32(v[16:]))
		if refs == 0 {
			return c.isDead('c', h)
		}
		_, err := s.Chunk(h, buf)
		return err
	})
	if err != nil {
		return err
	}
	for h := range c.chunks {
		return fmt.Errorf("chunk %s is missing", h)
	}
	return c.tx.Bucket([]byte("pack")).ForEach(func(k, v []byte) error {
		if sum := binary.BigEndian.Uint64(v[8:]); sum != live[binary.BigEndian.Uint32(k)] {
			return fmt.Errorf("pack %x: %d live bytes on record, %d counted", k, sum, live[binary.BigEndian.Uint32(k)])
		}
		return nil
	})
}
