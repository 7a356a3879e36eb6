package stream

import (
	"context"
	"maps"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

const (
	// backlogAge is how long the steps of a receiver that is behind are planned from one listing.
	backlogAge = time.Minute
	// briskStep is the time within which a step counts as short.
	briskStep = 500 * time.Millisecond
	// pinEvery is how often a snapshot is pinned during a run of short steps.
	pinEvery = 5 * time.Second
)

// backlog is a listing of a source, and the progress of one receiver through it. With a listing for each step, the cost of
// a first copy would grow with the square of its snapshots.
type backlog struct {
	versions []zfs.Version
	listed   time.Time
	// sent is the snapshot of the last step, which began at stepped.
	sent    zfs.GUID
	stepped time.Time
	// pinned is when a snapshot was last pinned. held is that snapshot if it needed a hold, which the listing lacks.
	pinned time.Time
	held   zfs.Version
}

// isBrisk reports whether the last step was short. The next one is then not worth an estimate.
func (b *backlog) isBrisk() bool { return time.Since(b.stepped) < briskStep }

// takeBacklog removes a receiver's backlog, and returns it if the receiver has completed the last step.
func (s *Server) takeBacklog(req pullBody) *backlog {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.backlogs, func(_ string, b *backlog) bool { return time.Since(b.listed) > backlogAge })
	b := s.backlogs[req.Source+"/"+req.Replica]
	delete(s.backlogs, req.Source+"/"+req.Replica)
	if b == nil || len(req.Have) == 0 || req.Have[0] != b.sent {
		return nil
	}
	return b
}

// keepBacklog keeps b for the receiver's next step, unless that is its last: only a new listing can say that it is.
func (s *Server) keepBacklog(req pullBody, p plan, b *backlog) {
	if p.step.Behind <= 2 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	b.sent, b.stepped, s.backlogs[req.Source+"/"+req.Replica] = p.to.GUID, time.Now(), b
}

// pinTarget pins the snapshot of a step if another tool may destroy it. That costs a transaction group, so most of a run of short
// steps go without: each is the base for a moment only. It then returns the function to call if the step lasts longer.
func (s *Server) pinTarget(ctx context.Context, receiver string, p plan, b *backlog) (pinLate func()) {
	if !naming.IsForeign(p.to.Name) {
		return nil
	}
	if b.isBrisk() && time.Since(b.pinned) < pinEvery {
		return func() {
			for _, v := range []zfs.Version{p.base, p.to} {
				if v.Kind == zfs.KindSnapshot {
					s.pin(context.WithoutCancel(ctx), receiver, v, b.versions)
				}
			}
		}
	}
	b.pinned = time.Now()
	if !s.pin(ctx, receiver, p.to, b.versions) {
		return nil
	}
	passed := b.versions
	if b.held.GUID != 0 && b.held.GUID != p.base.GUID {
		passed = []zfs.Version{b.held}
	}
	s.releasePassed(ctx, receiver, p.base, passed)
	b.held = p.to
	b.held.UserRefs++
	return nil
}
