package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"slices"

	"github.com/cespare/xxhash/v2"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// objectOf returns the number that stands for a path. It is never 0.
func objectOf(name string) uint64 { return xxhash.Sum64String(name) | 1 }

// Digests reads all of a snapshot, and yields a digest for each path. It keeps 16 bytes for each, to sort them.
func (h *Host) Digests(ctx context.Context, req zfs.DigestRequest) iter.Seq2[zfs.Digest, error] {
	return func(yield func(zfs.Digest, error) bool) {
		sums, err := h.sums(ctx, req)
		if errors.Is(err, store.ErrMissing) || errors.Is(err, store.ErrCorrupt) || errors.Is(err, tree.ErrMalformed) {
			err = &zfs.Error{Op: "send", Object: req.Snapshot.FullName(), Class: zfs.ErrUnreadable, Text: err.Error()}
		}
		if err != nil {
			yield(zfs.Digest{}, err)
			return
		}
		slices.SortFunc(sums, func(a, b pathSum) int { return cmp.Compare(a.object, b.object) })
		for _, s := range sums {
			if !yield(zfs.Digest{Object: s.object, Sum: s.sum}, nil) {
				return
			}
		}
	}
}

type pathSum struct{ object, sum uint64 }

func (h *Host) sums(ctx context.Context, req zfs.DigestRequest) (sums []pathSum, err error) {
	buffer := chunkBuffers.Get().(*[]byte)
	defer chunkBuffers.Put(buffer)
	err = h.walkSnapshot(ctx, req.Snapshot, func(p *pool, name string, e tree.Entry) error {
		sum := xxhash.New()
		e.Child, e.Bytes, e.Nodes = tree.Hash{}, 0, 0 // they change with each file below a directory
		fmt.Fprintf(sum, "%#v", e)
		err := e.Runs(p.store.Object, func(run tree.Run) error {
			for _, ref := range run.Refs {
				if ref.Hash.IsZero() {
					continue
				}
				data, err := p.store.Chunk(ref.Hash, *buffer) // checks the data against their hash
				if err = cmp.Or(err, ctx.Err(), req.Read(len(data))); err != nil {
					return err
				}
			}
			return nil
		})
		sums = append(sums, pathSum{objectOf(name), sum.Sum64()})
		return cmp.Or(err, req.Read(len(name)))
	})
	return sums, err
}

// Paths returns the paths in a dataset's newest snapshot that these numbers stand for.
func (h *Host) Paths(ctx context.Context, dataset string, objects []uint64) (found []string, err error) {
	versions, err := h.Versions(ctx, dataset)
	snapshots := zfs.History(versions).Snapshots()
	if err != nil || len(snapshots) == 0 {
		return nil, err
	}
	err = h.walkSnapshot(ctx, snapshots[len(snapshots)-1], func(_ *pool, name string, _ tree.Entry) error {
		if slices.Contains(objects, objectOf(name)) {
			found = append(found, name)
		}
		return nil
	})
	return found, err
}

// walkSnapshot calls visit for each path of a snapshot, which cannot be destroyed meanwhile.
func (h *Host) walkSnapshot(ctx context.Context, v zfs.Version, visit func(p *pool, name string, e tree.Entry) error) error {
	pl, release, err := h.plan(ctx, zfs.SendRequest{Dataset: v.Dataset, To: v.Name})
	if err != nil {
		return err
	}
	defer release()
	if pl.head.To != v.GUID {
		return fail("send", v.FullName(), fmt.Errorf("%w: another snapshot has that name now", zfs.ErrNotExist))
	}
	var walk func(name string, e tree.Entry) error
	walk = func(name string, e tree.Entry) error {
		if err := cmp.Or(ctx.Err(), pl.p.closing.Err()); err != nil {
			return err
		}
		if err := visit(pl.p, name, e); err != nil {
			return err
		}
		entries, err := tree.ReadDir(e.Child, pl.p.store.Object)
		for i := 0; i < len(entries) && err == nil; i++ {
			err = walk(path.Join(name, entries[i].Name), entries[i])
		}
		return err
	}
	ended := make(chan error, 1)
	pl.p.ops.Go(func() { // the pool stays open until this ends
		top, err := tree.Root(pl.head.ToRoot, pl.p.store.Object)
		if err == nil {
			err = walk("/", top)
		}
		ended <- err
	})
	return <-ended
}
