package endpoint

import (
	"cmp"
	"sync"
)

// batch lets concurrent changes of a record share one save, so that a tree's members do not write it once each. The
// zero value is ready for use.
type batch[T any] struct {
	mu      sync.Mutex
	waiting []*change[T]
}

type change[T any] struct {
	edit func(*T) error
	err  error
}

// change returns when edit has been saved or has failed. Whichever caller gets lock first applies all waiting edits to
// the result of copyOf, and saves that. An edit that fails must leave the record as it was.
func (b *batch[T]) change(lock sync.Locker, copyOf func() T, edit func(*T) error, save func(T) error) error {
	own := &change[T]{edit: edit}
	b.mu.Lock()
	b.waiting = append(b.waiting, own)
	b.mu.Unlock()
	lock.Lock()
	defer lock.Unlock()
	if all := b.take(); len(all) > 0 {
		applyAll(all, copyOf(), save)
	}
	return own.err
}

func (b *batch[T]) take() (all []*change[T]) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all, b.waiting = b.waiting, nil
	return all
}

func applyAll[T any](all []*change[T], record T, save func(T) error) {
	changed := false
	for _, c := range all {
		c.err = c.edit(&record)
		changed = changed || c.err == nil
	}
	if !changed {
		return
	}
	unsaved := save(record)
	for _, c := range all {
		c.err = cmp.Or(c.err, unsaved)
	}
}
