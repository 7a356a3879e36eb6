package web

import (
	"context"
	"maps"
	"sync"
	"time"
)

// An answer is kept for lifePerCost times as long as it took to get, within these bounds. So the
// open pages of a large cluster cost a node a bounded part of its time.
const (
	lifePerCost = 100
	minLife     = time.Second
	maxLife     = 6 * time.Second
)

// memo shares costly answers among the pages that are open. The zero value is empty. It is safe for
// concurrent use.
type memo[T any] struct {
	mu      sync.Mutex
	entries map[string]*entry[T]
}

type entry[T any] struct {
	// turn is held while the other fields are in use. used is guarded by memo.mu instead.
	turn         chan struct{}
	value        T
	asked, until time.Time
	used         time.Time
}

// get returns the answer that is kept under key, or else that of load, and the time at which it was
// asked for. Errors are not kept. The caller must not change the answer.
func (m *memo[T]) get(ctx context.Context, key string, load func() (T, error)) (value T, asked time.Time, err error) {
	e := m.entry(key)
	select {
	case e.turn <- struct{}{}:
		defer func() { <-e.turn }()
	case <-ctx.Done():
		return value, asked, ctx.Err()
	}
	if asked = time.Now(); asked.Before(e.until) {
		return e.value, e.asked, nil
	}
	if value, err = load(); err == nil {
		e.value, e.asked = value, asked
		e.until = time.Now().Add(min(max(lifePerCost*time.Since(asked), minLife), maxLife))
	}
	return value, asked, err
}

// entry returns the entry of key. Before it adds one, it drops those that are no longer in use.
func (m *memo[T]) entry(key string) *entry[T] {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.entries == nil {
		m.entries = map[string]*entry[T]{}
	}
	if m.entries[key] == nil {
		maps.DeleteFunc(m.entries, func(_ string, e *entry[T]) bool { return time.Since(e.used) > maxLife })
		m.entries[key] = &entry[T]{turn: make(chan struct{}, 1)}
	}
	m.entries[key].used = time.Now()
	return m.entries[key]
}

// forget drops all answers.
func (m *memo[T]) forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.entries = nil
}
