package agent

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/assigned"
	"tarn/agent/pools"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// pollWait is how long an assignments poll hangs when nothing changes; half of it by chance.
	pollWait = 30 * time.Second
	// pollGrace is what the answer may take beyond that.
	pollGrace = 10 * time.Second
	// stalePause follows an answer older than what is known: that node lags behind.
	stalePause = 200 * time.Millisecond
	// A pass over all assignments is followed by a pause gatherFactor times as long, up to gatherMost.
	// So a host with thousands takes many changes in one pass.
	gatherFactor = 20
	gatherMost   = 50 * time.Millisecond
)

// follower makes the host do what it is assigned.
type follower struct {
	control  *controlLink
	host     *registration
	held     *heldSettings
	lease    *hostLease
	reports  *reports
	workers  *workers
	purges   *pools.Purges
	live     *liveness
	log      *slog.Logger
	assigned assigned.Set // acted on
}

// Run polls the assignments of a registered host until ctx ends. Any control-plane node
// answers; one that is behind is not believed.
func (f *follower) Run(ctx context.Context) error {
	for failures := 0; ; {
		f.live.beat(loopFollow)
		err := f.poll(ctx, failures == 0)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			failures = 0
		case connect.CodeOf(err) == connect.CodeNotFound:
			f.log.Warn("control plane does not know this host; registering again", "err", err)
			if err := f.enlist(ctx); err != nil && ctx.Err() == nil {
				return err
			}
		default:
			f.log.Warn("assignments could not be read", "err", err)
			if backoff(ctx, failures) != nil {
				return nil
			}
			failures++
		}
	}
}

// begin registers the host. If the control plane does not answer within patience, the replicas
// that the agent before was serving go on meanwhile.
func (f *follower) begin(ctx context.Context, patience time.Duration) error {
	if resumed := f.lease.resumed; len(resumed) > 0 {
		done := make(chan struct{})
		late := time.AfterFunc(patience, func() {
			defer close(done)
			f.log.Warn("the control plane does not answer; what this host may write is served without it", "replicas", len(resumed))
			f.lease.follow(resumed)
			f.workers.apply(assigned.Change{After: resumed, Whole: true})
		})
		defer func() {
			if !late.Stop() {
				<-done
			}
		}()
	}
	return f.enlist(ctx)
}

// enlist registers the host, as a part of this loop.
func (f *follower) enlist(ctx context.Context) error {
	f.live.rest(loopFollow) // the storage says what it can do
	return f.host.register(ctx, func() { f.live.beat(loopFollow) })
}

// poll asks once and acts on the answer. What follows a failure is the whole set.
func (f *follower) poll(ctx context.Context, changes bool) error {
	hang := pollWait/2 + rand.N(pollWait/2)
	known := f.assigned.Revision
	var since uint64
	if known == 0 { // a node that has just started would take away what the agent before has left
		since = f.control.registered.Load()
	}
	resp, err := call(ctx, f.control, "Assignments", hang+pollGrace, f.control.Assignments, &tarnv1.AssignmentsRequest{
		HostId: f.control.host, AfterRevision: known, MaxWait: durationpb.New(hang), TakesChanges: changes, MinIndex: since,
	})
	if err != nil {
		return err
	}
	if resp.GetRevision() < known {
		return wait(ctx, stalePause)
	}
	if resp.GetUnchanged() {
		return nil
	}
	change, err := f.assigned.Take(resp)
	if err != nil {
		return err
	}
	begun := time.Now()
	f.assign(change, resp.GetPurges())
	return wait(ctx, min(gatherFactor*time.Since(begun), gatherMost))
}

// assign makes what runs here equal to the whole set of assignments. Rights that
// are over end before anything else changes.
func (f *follower) assign(c assigned.Change, purges []*tarnv1.PurgeOrder) {
	f.log.Debug("assignments", "revision", c.Revision, "replicas", f.assigned.Len())
	if c.Whole {
		f.lease.follow(c.After)
	} else {
		f.lease.Change(f.lease.wanted(c.Before), f.lease.wanted(c.After))
	}
	f.reports.expect(c)
	f.purges.Want(purges)
	f.workers.apply(c)
	f.lease.saved.changed.send()
	f.held.assigned(f.assigned.Len())
}
