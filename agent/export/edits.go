package export

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// The table is always written as a whole. After a write, new edits wait for restPerRow times the
// number of rows, at most longestRest, and then share one write. That keeps a large table from using
// more CPU time than a small one. Edits wait only when there are concurrent ones.
const (
	restPerRow  = 20 * time.Microsecond
	longestRest = 100 * time.Millisecond
)

// sharedTable is a table that is safe for concurrent use and batches its writes.
type sharedTable struct {
	mu sync.Mutex
	*table

	queueMu   sync.Mutex
	queue     []*edit
	restUntil time.Time
}

type edit struct {
	change, enforce func() error
	err             error
	done            bool
}

// edit calls change to modify the table, writes the table to disk, and then calls enforce, which may
// be nil. Both run under s.mu, in the order of the edits. A failed write undoes the change.
func (s *sharedTable) edit(change, enforce func() error) error {
	e := &edit{change: change, enforce: enforce}
	s.queueMu.Lock()
	s.queue = append(s.queue, e)
	rest := time.Until(s.restUntil)
	s.queueMu.Unlock()
	if rest > 0 {
		<-time.After(rest)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !e.done {
		s.run(s.takeQueue())
	}
	return e.err
}

func (s *sharedTable) takeQueue() (batch []*edit) {
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	batch, s.queue = s.queue, nil
	return batch
}

// run applies a batch of edits with one write. The caller holds s.mu.
func (s *sharedTable) run(batch []*edit) {
	before := s.rows
	s.staging = true
	for _, e := range batch {
		e.err = e.change()
	}
	s.staging = false
	err := s.flush(before, len(batch))
	if err != nil && len(batch) > 1 { // retry singly: an edit that needs no write must not fail
		for alone := range slices.Chunk(batch, 1) {
			s.run(alone)
		}
		return
	}
	for _, e := range batch {
		e.done, e.err = true, cmp.Or(e.err, err)
		if e.err == nil && e.enforce != nil {
			e.err = e.enforce()
		}
	}
}

// flush writes the rows if they differ from before, and restores before if the write fails.
func (s *sharedTable) flush(before []*row, edits int) error {
	if slices.Equal(before, s.rows) {
		return nil
	}
	if err := s.write(s.rows); err != nil {
		s.rows = before
		return err
	}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	if edits+len(s.queue) > 1 {
		s.restUntil = time.Now().Add(min(time.Duration(len(s.rows))*restPerRow, longestRest))
	}
	return nil
}

func (s *sharedTable) exports() []Export {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list()
}
