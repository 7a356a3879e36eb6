package export

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// severGather is how long to collect requests for one batch. Requests come in bursts, because all
	// leases of a host end together.
	severGather = 10 * time.Millisecond
	// severRoom is the least time that must remain until a caller's deadline for its request to start.
	severRoom = severPatience / 2
)

var (
	errServerBusy = errors.New("the server is busy with others: this is tried again")
	errUnlocking  = errors.New("the kernel has not ended the state of clients there since the last attempt")
)

// Severer batches concurrent calls of Sever, because the server handles commands one at a time. A
// caller waits for the batch's command, but never for the file system of another caller, and only
// until its context ends. No command is started for a caller whose deadline has passed. Severer is safe
// for concurrent use.
type Severer struct {
	dir string

	mu        sync.Mutex
	waiting   []*severance
	going     bool
	unlocking map[string]bool // mountpoints with an unlock in progress, which may never return
}

// severance is one pending call of Severer.Sever.
type severance struct {
	ctx         context.Context
	wanted      func(Export) bool
	mountpoints []string   // of the exports that wanted selected
	done        chan error // buffered, so that the sender never blocks
}

// isLate reports whether too little time is left for a command.
func (wish *severance) isLate() bool {
	deadline, bounded := wish.ctx.Deadline()
	return bounded && time.Until(deadline) < severRoom
}

// NewSeverer returns a Severer that uses the record that Remember left in dir. It starts nothing.
func NewSeverer(dir string) *Severer {
	return &Severer{dir: dir, unlocking: map[string]bool{}}
}

// Sever makes every recorded export for which wanted returns true unreachable, like the function
// Sever. The clients of the kernel's server wait, as after Kernel.Suspend. It returns when ctx ends at the latest.
func (s *Severer) Sever(ctx context.Context, wanted func(Export) bool) error {
	wish := &severance{ctx: ctx, wanted: wanted, done: make(chan error, 1)}
	s.mu.Lock()
	s.waiting = append(s.waiting, wish)
	if !s.going {
		s.going = true
		go s.serve()
	}
	s.mu.Unlock()
	select {
	case err := <-wish.done:
		return err
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		s.endLate()
		return fmt.Errorf("take clients away: %w", ctx.Err())
	}
}

// endLate fails the waiting requests that are late, but first revokes their exports: the kernel would go on serving a
// dataset that is unmounted while in use. The caller holds s.mu, so that nothing is revoked after Sever has returned.
func (s *Severer) endLate() {
	var late, others []*severance
	for _, wish := range s.waiting {
		if wish.isLate() {
			late = append(late, wish)
		} else {
			others = append(others, wish)
		}
	}
	if s.waiting = others; len(late) == 0 {
		return
	}
	r, exports, err := s.loadExports()
	r.revoke(slices.DeleteFunc(exports, func(e Export) bool {
		return !slices.ContainsFunc(late, func(wish *severance) bool { return wish.wanted(e) })
	}))
	for _, wish := range late {
		wish.done <- errors.Join(errServerBusy, err)
	}
}

// serve processes the pending requests in batches until none is left.
func (s *Severer) serve() {
	for {
		<-time.After(severGather)
		s.mu.Lock()
		s.endLate()
		batch := s.waiting
		s.waiting = nil
		s.going = len(batch) > 0
		s.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		s.runBatch(batch)
	}
}

// runBatch severs the exports of all requests, within the earliest of their deadlines.
func (s *Severer) runBatch(batch []*severance) {
	r, exports, err := s.loadExports()
	until := time.Now().Add(severPatience)
	var all []string
	for _, wish := range batch {
		if deadline, bounded := wish.ctx.Deadline(); bounded && deadline.Before(until) {
			until = deadline
		}
		for _, e := range exports {
			if wish.wanted(e) {
				wish.mountpoints = append(wish.mountpoints, e.Mountpoint)
			}
		}
		all = append(all, wish.mountpoints...)
	}
	slices.Sort(all)
	ctx, cancel := context.WithDeadline(context.Background(), until)
	end := s.begin(ctx, cancel, r, slices.Compact(all))
	for _, wish := range batch {
		go func() {
			errs := []error{err}
			for _, m := range wish.mountpoints {
				errs = append(errs, end(m))
			}
			wish.done <- errors.Join(errs...)
		}()
	}
}

func (s *Severer) loadExports() (record, []Export, error) {
	r, err := readRecord(s.dir)
	if err != nil {
		return r, nil, err
	}
	exports, err := r.exports()
	return r, exports, err
}

// begin tells the server to remove the exports. The returned function finishes the work for one
// mountpoint and returns its result; it may block forever.
func (s *Severer) begin(ctx context.Context, cancel func(), r record, mountpoints []string) (end func(mountpoint string) error) {
	if r.Server != serverKernel || len(mountpoints) == 0 {
		defer cancel()
		err := r.sever(ctx, mountpoints)
		return func(string) error { return err }
	}
	k := &Kernel{config: r.Kernel.defaults()}
	failed := k.suspend(ctx, mountpoints...)
	settled := map[string]chan struct{}{}
	var clear []string
	for _, m := range mountpoints {
		if failed[m] == nil {
			settled[m], clear = make(chan struct{}), append(clear, m)
		}
	}
	go func() {
		defer cancel()
		k.settleEach(ctx, severPatience, clear, func(m string) { close(settled[m]) })
	}()
	return func(m string) error {
		err := failed[m]
		if err == nil {
			err = s.unlock(k, m)
			<-settled[m]
		}
		if err != nil {
			return fmt.Errorf("make %s unreachable: %w", m, err)
		}
		return nil
	}
}

// unlock calls Kernel.unlock, unless an earlier call for the same mountpoint is still blocked.
func (s *Severer) unlock(k *Kernel, mountpoint string) error {
	s.mu.Lock()
	asked := s.unlocking[mountpoint]
	s.unlocking[mountpoint] = true
	s.mu.Unlock()
	if asked {
		return errUnlocking
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.unlocking, mountpoint)
	}()
	return k.unlock(mountpoint)
}
