package raftfsm

import (
	"encoding/binary"
	"hash/fnv"
	"iter"
	"sync/atomic"

	"github.com/google/btree"
)

// degree of the trees: 31 records per node keeps them five levels deep at a
// million records, and a changed record copies about 3 KiB per index.
const degree = 16

// token identifies the transaction that may modify a table in place. No transaction holds the token of
// a published table, so it never changes again.
type token struct{ _ byte }

// order reports whether a sorts before b in an index.
type order[T any] func(a, b *T) bool

// index is one sort order of a table. If member is set, the index contains only the records that it
// accepts.
type index[T any] struct {
	less order[T]
	// same reports whether two records agree in the first part of the key.
	same   func(a, b *T) bool
	member func(*T) bool
	// lead returns the first part of the key, if that is a string. It may be nil.
	lead func(*T) string
	// number is lead for a key that begins with a number.
	number func(*T) uint64
}

// row is a record in a tree. prefix has the first bytes of its key, which decide most comparisons. Reading the key
// would cost two cache misses for each record that a search passes.
type row[T any] struct {
	prefix [2]uint64
	record *T
}

func (ix index[T]) row(rec *T) row[T] {
	if ix.number != nil {
		return row[T]{[2]uint64{ix.number(rec)}, rec}
	}
	var key [16]byte
	if ix.lead != nil {
		copy(key[:], ix.lead(rec))
	}
	return row[T]{[2]uint64{binary.BigEndian.Uint64(key[:8]), binary.BigEndian.Uint64(key[8:])}, rec}
}

func (ix index[T]) newTree() *btree.BTreeG[row[T]] {
	return btree.NewG(degree, func(a, b row[T]) bool {
		switch {
		case a.prefix[0] != b.prefix[0]:
			return a.prefix[0] < b.prefix[0]
		case a.prefix[1] != b.prefix[1]:
			return a.prefix[1] < b.prefix[1]
		}
		return ix.less(a.record, b.record)
	})
}

// table is a set of records under several orders, the first of which is the
// primary key. It is immutable once published: a writer clones it in constant time and
// copies the nodes it touches.
//
// A radix tree with watch channels (go-memdb) needs 1,350 bytes per record and three indexes,
// these trees about 150: with a million replicas that decides whether the state fits.
type table[T any] struct {
	owner   *token
	indexes []index[T]
	trees   []*btree.BTreeG[row[T]]
	// spare has, for each index, a key that no reader is using; see borrowKey.
	spare []atomic.Pointer[T]
	// found has records that byID has returned. The checks of one share ask for the same few again and again.
	found [32]atomic.Pointer[T]
}

func newTable[T any](owner *token, indexes ...index[T]) *table[T] {
	t := &table[T]{owner: owner, indexes: indexes, spare: make([]atomic.Pointer[T], len(indexes))}
	for _, ix := range indexes {
		t.trees = append(t.trees, ix.newTree())
	}
	return t
}

// mutable returns the table in slot for modification by owner. On owner's first call it replaces the
// table with a copy-on-write clone.
func mutable[T any](owner *token, slot **table[T]) *table[T] {
	t := *slot
	if t.owner == owner {
		return t
	}
	c := &table[T]{owner: owner, indexes: t.indexes, spare: t.spare, trees: make([]*btree.BTreeG[row[T]], len(t.trees))}
	for i, tree := range t.trees {
		c.trees[i] = tree.Clone()
	}
	*slot = c
	return c
}

// put inserts or replaces a record by primary key, and returns the previous one.
func (t *table[T]) put(rec *T) (old *T, existed bool) {
	t.forget(rec)
	former, existed := t.trees[0].ReplaceOrInsert(t.indexes[0].row(rec))
	for i := 1; i < len(t.trees); i++ {
		t.reindex(i, former.record, rec)
	}
	return former.record, existed
}

func (t *table[T]) reindex(i int, old, rec *T) {
	ix, tree := t.indexes[i], t.trees[i]
	if old != nil && ix.holds(old) && (rec == nil || !ix.holds(rec) || ix.differ(old, rec)) {
		tree.Delete(ix.row(old))
	}
	if rec != nil && ix.holds(rec) {
		tree.ReplaceOrInsert(ix.row(rec))
	}
}

func (ix index[T]) holds(rec *T) bool { return ix.member == nil || ix.member(rec) }

func (ix index[T]) differ(a, b *T) bool { return ix.less(a, b) || ix.less(b, a) }

// remove deletes a record by primary key, and returns it.
func (t *table[T]) remove(key *T) (*T, bool) {
	t.forget(key)
	old, existed := t.trees[0].Delete(t.indexes[0].row(key))
	if !existed {
		return nil, false
	}
	for i := 1; i < len(t.trees); i++ {
		t.reindex(i, old.record, nil)
	}
	return old.record, true
}

// get returns the record with the primary key of key.
func (t *table[T]) get(key *T) (*T, bool) {
	found, ok := t.trees[0].Get(t.indexes[0].row(key))
	return found.record, ok
}

// byID is get for a table whose primary key is one string. setID stores that in a record.
func (t *table[T]) byID(id string, setID func(*T, string)) (*T, bool) {
	slot := t.slotOf(id)
	if rec := slot.Load(); rec != nil && t.indexes[0].lead(rec) == id {
		return rec, true
	}
	key := t.borrowKey(0)
	defer t.returnKey(0, key)
	setID(key, id)
	rec, ok := t.get(key)
	slot.Store(rec)
	return rec, ok
}

func (t *table[T]) slotOf(id string) *atomic.Pointer[T] {
	sum := fnv.New32a()
	sum.Write([]byte(id))
	return &t.found[sum.Sum32()%uint32(len(t.found))]
}

// forget keeps byID from returning a record that is being replaced or removed.
func (t *table[T]) forget(rec *T) {
	if id := t.indexes[0].lead; id != nil {
		t.slotOf(id(rec)).Store(nil)
	}
}

// last returns the record with the greatest primary key.
func (t *table[T]) last() (*T, bool) {
	found, ok := t.trees[0].Max()
	return found.record, ok
}

// upTo returns the last record of index i that does not sort after pivot, or nil.
func (t *table[T]) upTo(i int, pivot *T) (rec *T) {
	t.trees[i].DescendLessOrEqual(t.indexes[i].row(pivot), func(r row[T]) bool {
		rec = r.record
		return false
	})
	return rec
}

// borrowKey returns a record to search index i with. The caller sets the first part of that index's key, and no other
// field. Records are large, and a new one for each look-up would be most of a leader's garbage.
func (t *table[T]) borrowKey(i int) *T {
	if key := t.spare[i].Swap(nil); key != nil {
		return key
	}
	return new(T)
}

func (t *table[T]) returnKey(i int, key *T) { t.spare[i].Store(key) }

func (t *table[T]) len() int { return t.trees[0].Len() }

// all yields every record in the order of the primary key.
func (t *table[T]) all() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		t.trees[0].Ascend(func(r row[T]) bool { return yield(r.record) })
	}
}

// from yields the records of index i from pivot on, while same holds.
func (t *table[T]) from(i int, pivot *T, same func(*T) bool) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		t.trees[i].AscendGreaterOrEqual(t.indexes[i].row(pivot), func(r row[T]) bool { return same(r.record) && yield(r.record) })
	}
}

// with yields the records of index i that agree with pivot in the first part of the key.
func (t *table[T]) with(i int, pivot *T) iter.Seq[*T] {
	return t.from(i, pivot, func(rec *T) bool { return t.indexes[i].same(pivot, rec) })
}

// withBorrowed is with for a pivot from borrowKey, which fill completes.
func (t *table[T]) withBorrowed(i int, fill func(pivot *T)) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		pivot := t.borrowKey(i)
		defer t.returnKey(i, pivot)
		fill(pivot)
		t.with(i, pivot)(yield)
	}
}

// collect returns the records that with yields. It is faster than collecting them from the iterator.
func (t *table[T]) collect(i int, pivot *T) []*T {
	all, same, start := make([]*T, 0, 2), t.indexes[i].same, t.indexes[i].row(pivot)
	t.trees[i].AscendGreaterOrEqual(start, func(r row[T]) bool {
		if r.prefix != start.prefix || !same(pivot, r.record) {
			return false
		}
		all = append(all, r.record)
		return true
	})
	return all
}

// first returns the first record that seq yields.
func first[T any](seq iter.Seq[*T]) (*T, bool) {
	for rec := range seq {
		return rec, true
	}
	return nil, false
}
