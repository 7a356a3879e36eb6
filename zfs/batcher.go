package zfs

import (
	"context"
	"sync"
	"time"
)

// batcher merges concurrent requests of one kind into one command. Requests that arrive while a batch
// runs form the next batch; a lone request runs at once. It is safe for concurrent use.
//
// A command for a hundred datasets costs little more than a command for one.
type batcher[R any] struct {
	// run returns one result and one error per name. A name without a result gets the zero R.
	run func(ctx context.Context, names []string) ([]R, []error)
	// limit is the maximum total length of the names in one batch, in bytes.
	limit int
	// deadline is the timeout of one batch. A caller's cancellation does not end the batch.
	deadline time.Duration
	// gather, if set, waits up to d before a batch for further callers that are expected.
	gather func(d time.Duration)

	took    time.Duration // duration of the previous batch; used only by runBatches
	mu      sync.Mutex
	waiting []*batchRequest[R]
	running bool
	began   time.Time // of the running batch
}

// batchRequest is one caller's names and their results.
type batchRequest[R any] struct {
	names  []string
	answer []R
	err    []error
	done   chan struct{}
}

// do queues names for the next batch and returns their results in order. If ctx ends, do returns but
// the batch continues.
func (t *batcher[R]) do(ctx context.Context, names ...string) ([]R, []error, error) {
	a := &batchRequest[R]{names: names, done: make(chan struct{})}
	t.mu.Lock()
	t.waiting = append(t.waiting, a)
	lead := !t.running
	t.running = true
	t.mu.Unlock()
	if lead {
		go t.runBatches(context.WithoutCancel(ctx))
	}
	select {
	case <-a.done:
		return a.answer, a.err, nil
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

// occupy makes requests wait until end is called, as if a batch ran. It does nothing unless the batcher is idle.
func (t *batcher[R]) occupy(ctx context.Context) (end func(), idle bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if idle = !t.running; idle {
		t.running, t.began = true, time.Now()
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.running = len(t.waiting) > 0; t.running {
			go t.runBatches(context.WithoutCancel(ctx))
		}
	}, idle
}

// age returns the time since the last batch began.
func (t *batcher[R]) age() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.began)
}

// runBatches runs batches until no request is waiting.
func (t *batcher[R]) runBatches(ctx context.Context) {
	for {
		if t.gather != nil {
			t.gather(min(gatherRuns*t.took, gatherMost))
		}
		batch := t.next()
		if batch == nil {
			return
		}
		begun := time.Now()
		t.answer(ctx, batch)
		t.took = time.Since(begun)
	}
}

// A batch waits for further callers for at most gatherRuns times the duration of the previous batch,
// and at most gatherMost. That saves most commands when many shares replicate at once.
const (
	gatherRuns = 16
	gatherMost = time.Second
)

// inFlight counts running operations and signals when none is left. It is safe for concurrent use.
type inFlight struct {
	mu   sync.Mutex
	n    int
	none chan struct{} // closed when n falls to 0
}

func (f *inFlight) begin() (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n++; f.n == 1 {
		f.none = make(chan struct{})
	}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.n--; f.n == 0 {
			close(f.none)
		}
	}
}

// gather waits for d, or until no operation is running.
func (f *inFlight) gather(d time.Duration) {
	f.mu.Lock()
	n, none := f.n, f.none
	f.mu.Unlock()
	if n == 0 || d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-none:
	}
}

// next dequeues as many requests as fit within limit. It returns nil if none is waiting.
func (t *batcher[R]) next() []*batchRequest[R] {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = time.Now()
	size, n := 0, 0
	for n < len(t.waiting) {
		for _, k := range t.waiting[n].names {
			size += len(k) + 1
		}
		if n > 0 && size > t.limit {
			break
		}
		n++
	}
	batch := t.waiting[:n:n]
	t.waiting = t.waiting[n:]
	if n == 0 {
		t.running, t.waiting = false, nil
		return nil
	}
	return batch
}

func (t *batcher[R]) answer(ctx context.Context, batch []*batchRequest[R]) {
	ctx, cancel := context.WithTimeout(ctx, t.deadline)
	defer cancel()
	at, names := map[string]int{}, []string{}
	for _, a := range batch {
		for _, k := range a.names {
			if _, ok := at[k]; !ok {
				at[k] = len(names)
				names = append(names, k)
			}
		}
	}
	answers, errs := t.run(ctx, names)
	for _, a := range batch {
		for _, k := range a.names {
			a.answer, a.err = append(a.answer, answers[at[k]]), append(a.err, errs[at[k]])
		}
		close(a.done)
	}
}
