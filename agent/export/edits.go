package export

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A table is written whole. After a write it rests for restPerRow for each of its rows, up to
// longestRest. The edits of that time share the next write, so a large table takes no more of the
// processor than a small one. There is no rest while edits come one after the other.
const (
	restPerRow  = 20 * time.Microsecond
	longestRest = 100 * time.Millisecond
)

// sharedTable is a table for concurrent use.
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

// edit calls change, which changes the table. When the table is on disk it calls enforce, which may
// be nil. Both run under the lock, in the order of the edits. A failed write undoes the change.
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

// run does edits with one write. The caller has the lock.
func (s *sharedTable) run(batch []*edit) {
	before := s.rows
	s.staging = true
	for _, e := range batch {
		e.err = e.change()
	}
	s.staging = false
	err := s.flush(before, len(batch))
	if err != nil && len(batch) > 1 { // some may need no write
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

// flush writes the rows if they have changed, and goes back to those before if that fails.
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
