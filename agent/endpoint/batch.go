package endpoint

import "sync"

// batch lets concurrent edits of a record share one save, so that a tree's members do not write it once each. The
// zero value is ready for use.
type batch struct {
	mu      sync.Mutex
	waiting []func()
}

// run returns when edit and a save have been called. Whichever caller gets lock first calls all waiting edits, and then
// its own save, although its edit may have gone with an earlier batch.
func (b *batch) run(lock sync.Locker, edit, save func()) {
	b.mu.Lock()
	b.waiting = append(b.waiting, edit)
	b.mu.Unlock()
	lock.Lock()
	defer lock.Unlock()
	edits := b.take()
	for _, edit := range edits {
		edit()
	}
	if len(edits) > 0 {
		save()
	}
}

func (b *batch) take() (edits []func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	edits, b.waiting = b.waiting, nil
	return edits
}
