package agent

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/assignments"
	"tarn/agent/conf"
	"tarn/agent/rights"
	"tarn/agent/workers"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// pollWait is the longest wait of a long poll.
	pollWait = 30 * time.Second
	// pollGrace is added to the poll's wait to get the call's timeout.
	pollGrace = 10 * time.Second
	// stalePause is the pause after a lagging node has answered with an older revision.
	stalePause = 200 * time.Millisecond
	// After applying assignments, the follower pauses gatherFactor times as long as that took, at most
	// gatherMost. A host with thousands of replicas thus handles many changes in one batch.
	gatherFactor = 20
	gatherMost   = 50 * time.Millisecond
	// restoreLeap is half of raftfsm.RestoredGap. Only a restore of the control plane raises a revision by so much.
	restoreLeap = 1 << 31
)

// pollTime returns the wait of one long poll. It is random, so that the hosts do not ask together.
func pollTime() time.Duration { return pollWait/2 + rand.N(pollWait/2) }

// follower polls the host's assignments and applies them to the lease, the workers and the purges.
type follower struct {
	control         *controlLink
	times           conf.LeaseConfig
	certificateEnds func() time.Time
	registerHost    func(ctx context.Context, attempt func()) error
	registerAgain   loop.Signal
	live            *liveness
	log             *slog.Logger

	// These get each change of the assignments.
	offsite       *offsiteHost // nil unless the host is off-site
	lease         *rights.Holder
	expectReports func(assignments.Change)
	wantPurges    func([]*tarnv1.PurgeOrder)
	workers       *workers.Supervisor
	saved         *assignments.Saved
	countReplicas func(int)

	assigned assignments.Set // the assignments applied so far
}

// Run polls the assignments of a registered host until ctx ends. Any control-plane node may answer;
// answers with an older revision than the current one are ignored.
func (f *follower) Run(ctx context.Context) error {
	for failures := 0; ; {
		f.live.beat(loopFollow)
		err := f.poll(ctx, failures == 0)
		f.lease.NoteOtherAnswer(ctx, err)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			failures = 0
		case errors.Is(err, errClockJump):
			return err
		case connect.CodeOf(err) == connect.CodeNotFound:
			f.log.Warn("control plane does not know this host; registering again", "err", err)
			if err := f.register(ctx); err != nil && ctx.Err() == nil {
				return err
			}
		case f.lease.Admission() == rights.TurnedAway && f.offsite == nil && f.assigned.Len() > 0:
			f.standDown(ctx)
		default:
			f.log.Warn("assignments could not be read", "err", err)
			if loop.Backoff(ctx, failures) != nil {
				return nil
			}
			failures++
		}
	}
}

// begin registers the host. If that takes long, it meanwhile goes on with the work that the previous agent has saved.
func (f *follower) begin(ctx context.Context) error {
	waiting, registered := context.WithCancel(ctx)
	var alone sync.WaitGroup
	alone.Go(func() { f.workAlone(waiting) })
	err := f.register(ctx)
	registered()
	if alone.Wait(); err == nil {
		f.lease.DropDormant()
	}
	return err
}

// workAlone resumes the saved work unless a leader has refused this agent. Rights from an earlier boot wait for the
// length of a lease, since the network and the nodes may still be starting.
func (f *follower) workAlone(ctx context.Context) {
	resumed := f.lease.Resumed()
	begun := time.Now()
	if loop.Sleep(ctx, f.times.Renew/2) != nil {
		return
	}
	if f.lease.Admission().IsAccepted() || len(resumed) > 0 {
		f.resume(resumed)
	}
	for range loop.Ticks(ctx, f.times.Renew/2) {
		if woken := f.lease.UseDormantIfAlone(begun.Add(f.times.Duration), f.certificateEnds()); len(woken) > 0 {
			f.resume(append(woken, resumed...))
		}
		if f.lease.Admission().IsFinal() && f.lease.Count() == 0 {
			f.standDown(ctx)
			return
		}
	}
}

// standDown ends all work of a host that is refused for good, and deletes its saved assignments. It exports no copy, and a clone
// does not go on pulling in the original's name. The workers first get the time to unexport and unmount.
func (f *follower) standDown(ctx context.Context) {
	all := f.workers.Assignments()
	for i, as := range all {
		all[i] = proto.CloneOf(as)
		all[i].Suspended = true
	}
	f.assigned = assignments.Set{}
	f.workers.Apply(assignments.Change{After: all, Whole: true})
	f.live.rest(loopFollow)
	if loop.Sleep(ctx, f.times.Duration) == nil {
		f.workers.Apply(assignments.Change{Whole: true})
		f.saved.SaveSoon()
	}
}

// resume starts the workers of saved assignments. Those that were saved with a right come first.
func (f *follower) resume(withRights []*tarnv1.Assignment) {
	var others []*tarnv1.Assignment
	if f.offsite == nil { // an off-site host trusts its clock only after the cluster has answered
		others = f.saved.Load()
	}
	byID := map[string]*tarnv1.Assignment{}
	for _, as := range slices.Concat(others, withRights) {
		byID[as.GetReplicaId()] = assignments.WithoutDeletions(as)
	}
	if all := slices.Collect(maps.Values(byID)); len(all) > 0 {
		f.log.Warn("the control plane does not answer; this host goes on with its saved work", "replicas", len(all))
		f.lease.Follow(all)
		f.workers.Apply(assignments.Change{After: all, Whole: true})
		f.lease.SaveSoon()
	}
}

// register registers the host, and counts each attempt as an iteration of the follower's loop.
func (f *follower) register(ctx context.Context) error {
	f.live.rest(loopFollow) // querying the storage's capabilities may block indefinitely
	return f.registerHost(ctx, func() { f.live.beat(loopFollow) })
}

// poll makes one long poll and applies the answer. With changes false, as after a failure, it requests
// the full set of assignments instead of a delta.
func (f *follower) poll(ctx context.Context, changes bool) error {
	hang := pollTime()
	known := f.assigned.Revision
	var since uint64
	if known == 0 { // a lagging node's answer would revoke rights resumed from the previous agent
		since = f.control.registeredAt()
	}
	resp, err := call(ctx, f.control, "Assignments", hang+pollGrace, f.control.Assignments, &tarnv1.AssignmentsRequest{
		HostId: f.control.host, AfterRevision: known, MaxWait: durationpb.New(hang), TakesChanges: changes, MinIndex: since,
	})
	if err != nil {
		return err
	}
	if resp.GetRevision() < known {
		return loop.Sleep(ctx, stalePause)
	}
	if f.offsite != nil && known > 0 && resp.GetRevision() > known+restoreLeap {
		// The backup may be older than this agent's session, whose reports would then be refused for ever. A host that
		// can write waits for its operator: it could be a clone that was displaced, and would become a second writer.
		f.log.Info("the control plane was restored; registering again")
		f.registerAgain.Send()
	}
	var change assignments.Change
	if !resp.GetUnchanged() {
		change, err = f.assigned.Take(resp)
	} else if f.offsite == nil { // on an off-site host time alone changes the orders
		return nil
	}
	begun, purges := time.Now(), resp.GetPurges()
	if err == nil && f.offsite != nil {
		change, purges, err = f.offsite.admit(&f.assigned, resp)
	}
	if err != nil {
		return err
	}
	f.assign(change, purges)
	return loop.Sleep(ctx, min(gatherFactor*time.Since(begun), gatherMost))
}

// assign applies a change of the assignments. It updates the lease first, so that revoked rights to
// write end before anything else changes.
func (f *follower) assign(c assignments.Change, purges []*tarnv1.PurgeOrder) {
	f.log.Debug("assignments", "revision", c.Revision, "replicas", f.assigned.Len())
	f.lease.Assign(c)
	f.expectReports(c)
	f.wantPurges(purges)
	f.workers.Apply(c)
	f.lease.SaveSoon()
	f.saved.SaveSoon()
	f.countReplicas(f.assigned.Len())
}
