package reconcile

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/controlplane/consensus"
	"tarn/controlplane/observe"
	"tarn/internal/loop"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// State provides the replicated state.
type State interface {
	View() *raftfsm.View
}

// Proposer writes to the log, with the proposer's id and term. Its errors are those of
// consensus.Node. It is called concurrently.
type Proposer interface {
	Propose(ctx context.Context, cmd *raftv1.Command) (*raftfsm.Result, error)
}

// Config of a Loop.
type Config struct {
	State    State
	Proposer Proposer
	// Soft and Leases are the leader's in-memory state. Call Lead on both before Run.
	Soft   *observe.State
	Leases *observe.Leases
	Policy Policy
	// ThirdVote reports whether the control plane keeps its quorum after the loss of any storage host.
	// A nil function means that it does.
	ThirdVote func(*raftfsm.View) bool
	// NewID makes ids of replicas, promotions and messages.
	NewID  func() string
	Logger *slog.Logger
	// Interval is the pause between two rounds over all shares, which are needed because lags grow and
	// hosts fall silent without an event. Rounds in between visit only changed shares. A large cluster
	// pauses for longer, and visits the shares of late hosts meanwhile. Default 500 ms.
	Interval time.Duration
	// Measure is called after every round with the time that Step took; nil for none.
	Measure func(took time.Duration, commands int)
	// Promoted is called with a share whose promotion has just ended; nil for none.
	Promoted func(*tarnv1.Share)
}

// Loop runs Step while this node leads.
type Loop struct {
	cfg  Config
	past memory
	last lastRound
	// all is the last round over all shares, and late the last that had those of the late hosts.
	all, late sweep
	// pending is the most urgent work that rounds have left to the next one over all shares.
	pending pendingWork
}

// NewLoop checks the configuration and starts nothing.
func NewLoop(cfg Config) (*Loop, error) {
	if cfg.State == nil || cfg.Proposer == nil || cfg.Soft == nil || cfg.Leases == nil || cfg.NewID == nil || cfg.Logger == nil {
		return nil, errors.New("reconcile needs state, proposer, soft state, leases, ids and a logger")
	}
	if err := cfg.Policy.Validate(); err != nil {
		return nil, err
	}
	cfg.Interval = cmp.Or(cfg.Interval, 500*time.Millisecond)
	if cfg.Interval < 0 {
		return nil, errors.New("reconcile: the interval must be positive")
	}
	if cfg.Measure == nil {
		cfg.Measure = func(time.Duration, int) {}
	}
	if cfg.Promoted == nil {
		cfg.Promoted = func(*tarnv1.Share) {}
	}
	return &Loop{cfg: cfg}, nil
}

// Run calls Step and proposes its commands until ctx, which ends with the leadership, is done; then it
// returns nil. It retries when proposals fail temporarily, as after a failed transfer of leadership.
// Run may be called again for the next leadership, but not concurrently.
func (l *Loop) Run(ctx context.Context) error {
	l.past, l.last = memory{}, lastRound{}
	for ctx.Err() == nil {
		begun, view := time.Now(), l.cfg.State.View()
		heard := l.cfg.Soft.Changed()
		rest, err := l.round(ctx, view)
		if err != nil {
			l.last = lastRound{}
			l.refused(ctx, err)
			_ = loop.Sleep(ctx, l.cfg.Interval)
			continue
		}
		_ = loop.Sleep(ctx, rest)
		passed := max(0, begun.Sub(l.late.ended)).Truncate(l.cfg.Interval)
		await(ctx, view, heard, l.late.ended.Add(passed+l.cfg.Interval))
	}
	return nil
}

func (l *Loop) refused(ctx context.Context, err error) {
	level := slog.LevelWarn
	if _, ok := errors.AsType[*consensus.NotLeaderError](err); ok || ctx.Err() != nil {
		level = slog.LevelDebug
	}
	l.cfg.Logger.Log(ctx, level, "reconcile round failed, it is repeated", "err", err)
}

func await(ctx context.Context, view *raftfsm.View, heard <-chan struct{}, until time.Time) {
	select {
	case <-ctx.Done():
	case <-view.Changed():
	case <-heard:
	case <-time.After(time.Until(until)):
	}
}

// plan runs Step for the shares that need attention. The view is older than the snapshot of the
// reports, as Step requires.
func (l *Loop) plan(view *raftfsm.View, now time.Time) []*raftv1.Command {
	reported := l.cfg.Soft.TakeNews()
	observed := l.cfg.Soft.Snapshot(now, l.cfg.Leases)
	observed.NoThirdVote = l.cfg.ThirdVote != nil && !l.cfg.ThirdVote(view)
	r := &round{policy: l.cfg.Policy, view: view, obs: observed, now: now, ids: l.cfg.NewID}
	if !l.sweepDue(observed) {
		r.news = l.last.news(view, reported)
	}
	if r.news != nil && now.Sub(l.last.allHostsAt) < l.cfg.Interval {
		r.hostsSince = l.last.at
	}
	withLate := r.news == nil || l.addLateShares(r)
	commands := r.step()
	l.last.note(r)
	for _, f := range r.fenced {
		l.cfg.Soft.Fenced(f, now)
	}
	if withLate {
		l.late = sweep{time.Now(), time.Since(now)}
	}
	if r.news == nil {
		l.all, l.late.took, l.pending = l.late, 0, pendingNothing
	}
	if l.pending = max(l.pending, r.pending); len(commands) > 0 {
		l.pending = max(l.pending, pendingTime) // one may be refused, or start a time limit
	}
	return commands
}

// round plans the commands that are due and proposes them in their order. It returns the pause before the
// next round: a large cluster spends at most a fifth of the time on planning, unless promotions advance.
func (l *Loop) round(ctx context.Context, view *raftfsm.View) (rest time.Duration, err error) {
	now := time.Now()
	commands := l.plan(view, now)
	thought := time.Since(now)
	due := l.past.due(commands, now)
	for left := due; len(left) > 0; {
		n := independent(left)
		if err := l.proposeAll(ctx, left[:n]); err != nil {
			l.past.forget(left)
			return 0, err
		}
		left = left[n:]
	}
	l.cfg.Measure(thought, len(due))
	if slices.ContainsFunc(due, advancesPromotion) {
		return 0, nil
	}
	return 4 * thought, nil
}

// proposalsAtOnce limits the commands that wait for the log at one time.
const proposalsAtOnce = 256

// independent returns how many of the first commands may be applied in any order: at least one. New
// replicas, removal checks, pins, automatic failovers and the commits of promotions may, since none relies on another
// command of its round.
func independent(commands []*raftv1.Command) int {
	commands = commands[:min(len(commands), proposalsAtOnce)]
	n := slices.IndexFunc(commands, func(c *raftv1.Command) bool {
		return c.GetCreateReplica() == nil && c.GetCheckRemoval() == nil && c.GetPinSnapshots() == nil && !advancesPromotion(c)
	})
	if n < 0 {
		return len(commands)
	}
	return max(n, 1)
}

// advancesPromotion reports whether clients wait for a command.
func advancesPromotion(c *raftv1.Command) bool {
	return c.GetPromoteReplica().GetAutomatic() || c.GetCommitDemotion() != nil || c.GetCommitSeal() != nil || c.GetCommitProof() != nil || c.GetActivate() != nil
}

// proposeAll proposes commands at the same time, so that they share writes and round trips.
func (l *Loop) proposeAll(ctx context.Context, commands []*raftv1.Command) error {
	results := make([]*raftfsm.Result, len(commands))
	var all errgroup.Group
	for i, cmd := range commands {
		all.Go(func() (err error) {
			results[i], err = l.cfg.Proposer.Propose(ctx, cmd)
			return err
		})
	}
	err := all.Wait()
	for i, result := range results {
		if result != nil {
			l.after(commands[i], result)
		}
	}
	return err
}

func (l *Loop) after(cmd *raftv1.Command, result *raftfsm.Result) {
	if result.Err != nil {
		l.cfg.Logger.Warn("command of the leader was refused", "command", subject(cmd), "err", result.Err)
	}
	if result.Dropped > 0 {
		l.cfg.Logger.Debug("transitions were overtaken", "dropped", result.Dropped)
	}
	if share, ok := result.Record.(*tarnv1.Share); ok && cmd.GetActivate() != nil && result.Err == nil {
		l.cfg.Promoted(share)
	}
	l.note(cmd, result)
}

// Watch records in soft when the present phase of a promotion began, by the leader's own clock. It
// does nothing if the replica's share is not being promoted.
func (p Policy) Watch(soft *observe.State, v *raftfsm.View, replicaID string) {
	r, _ := v.Replica(replicaID)
	share, _ := v.Share(r.GetShareId())
	if op, since, _ := p.Deadline(share.GetFencing()); op != "" {
		soft.Began(op, since, time.Now())
	}
}

// note updates the leader's in-memory timers of promotions after a command was applied.
func (l *Loop) note(cmd *raftv1.Command, result *raftfsm.Result) {
	if result.Err != nil {
		return
	}
	switch v := cmd.GetVerb().(type) {
	case *raftv1.Command_PromoteReplica, *raftv1.Command_BeginPromotion:
		target, _ := result.Record.(*tarnv1.Replica)
		l.cfg.Policy.Watch(l.cfg.Soft, l.cfg.State.View(), target.GetId())
	case *raftv1.Command_CancelPromotion:
		l.cfg.Soft.Forget(v.CancelPromotion.GetOpId())
	case *raftv1.Command_Activate:
		l.cfg.Soft.Forget(v.Activate.GetOpId())
	}
}
