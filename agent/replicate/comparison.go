package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/stream"
	"tarn/agent/verify"
	"tarn/internal/compared"
	"tarn/internal/display"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// comparisonStall is how long a comparison may go without reading, and without a word from its source.
	comparisonStall = 30 * time.Minute
	// readerPatience is how long an action waits for the end of a comparison that is in its way.
	readerPatience = 5 * time.Second
	// unexplainedTries is how often a failure without a known cause is tried again before it counts as an obstacle.
	unexplainedTries = 3
	// maxObstacle keeps naming.MarkCompared within the 1 KiB of old versions of ZFS.
	maxObstacle = 250
)

// comparer is the worker's state for comparisons with its source.
type comparer struct {
	running *comparing
	// retry has the failures of attempts at the goal tried.
	retry failure
	tried comparisonGoal
	// unexplained counts the last ones of those that had no known cause.
	unexplained int
}

// comparisonGoal is the question that a comparison answers. It starts over when that changes.
type comparisonGoal struct {
	dataset                  zfs.GUID
	order                    time.Time
	unsure, unwatched, doubt uint64
}

// comparing is a comparison in the background.
type comparing struct {
	goal   comparisonGoal
	urgent bool
	// besideTool is set for a routine comparison of a backup.
	besideTool bool
	bookmarked uint64 // see verify.Notes
	cancel     context.CancelFunc
	done       chan comparisonResult // buffered
	// turn and expected are set once it reads.
	turn     atomic.Pointer[verify.Turn]
	expected atomic.Int64
}

type comparisonResult struct {
	verify.Finding
	snapshot   zfs.GUID
	recordSize uint32
	err        error
}

func (s *state) standing() verify.Standing {
	return verify.Standing{Assignment: s.a, Notes: s.proof.notes, Last: s.proof.last, Head: s.head().GUID}
}

func (s *state) comparisonGoal() comparisonGoal {
	return comparisonGoal{s.proof.of, s.a.GetVerifyOrderedAt().AsTime(), s.proof.notes.Unsure, s.proof.notes.Unwatched, s.proof.notes.Doubt}
}

// comparisonNeed returns NeedNone unless the replica is a copy in its steady state.
func (s *state) comparisonNeed(now time.Time) verify.Need {
	switch {
	case !s.following(), s.a.GetSource() == nil, s.a.GetRecovering(), s.isTarget(), s.a.GetReverting():
	case s.f.ds == nil, !s.own(), !s.conforms(), s.f.marks.Role != inventory.RoleReplica:
	case s.diverged != nil, s.modified, s.mustBeMended(), s.mustMove(), s.head().GUID == 0:
	default:
		return s.standing().Need(now)
	}
	return verify.NeedNone
}

// hasWritesToPutAside reports whether a copy has sealed writes of its own, and the pull that finds them has not ended.
func (s *state) hasWritesToPutAside() bool {
	return strings.HasPrefix(s.f.versions.Newest().Name, naming.DivergentPrefix) && (s.wantPull || s.pulling)
}

// dropOutdatedComparison ends a comparison that is no longer wanted.
func (w *Worker) dropOutdatedComparison() {
	if c := w.comparer.running; c != nil && (c.goal != w.s.comparisonGoal() || w.s.comparisonNeed(time.Now()) == verify.NeedNone) {
		w.stopComparison()
	}
}

// stopComparison ends the replica's comparison, or the one for which it is the source. It does not wait.
func (w *Worker) stopComparison() {
	if c := w.comparer.running; c != nil {
		c.cancel()
		w.comparer.running = nil
	}
	w.cfg.Comparisons.End(w.cfg.ReplicaID, 0)
}

// startComparison starts one in a goroutine if it is due.
func (w *Worker) startComparison(ctx context.Context) {
	m, now, goal := &w.comparer, time.Now(), w.s.comparisonGoal()
	need := w.s.comparisonNeed(now)
	if m.tried != goal || need == verify.NeedNone {
		m.retry, m.tried = failure{}, goal
	}
	inHours := w.cfg.Pace == nil || w.cfg.Pace.Open(w.s.a)
	switch {
	case w.cfg.Comparisons == nil, m.running != nil, need == verify.NeedNone, now.Before(m.retry.until):
		return
	case w.compare, w.s.hasWritesToPutAside(): // the copy may have more than the snapshot that would be compared
		return
	case need == verify.NeedRoutine && (!inHours || !w.s.caughtUp):
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	c := &comparing{goal: goal, urgent: need == verify.NeedUrgent, cancel: cancel, done: make(chan comparisonResult, 1)}
	c.besideTool, c.bookmarked = !c.urgent && w.s.kind() != "", w.s.proof.notes.Bookmarked
	req, raw := w.request(do(doPull)), w.s.a.GetEncrypted()
	req.Token, m.running = "", c
	w.readers.Go(func() {
		defer cancel()
		c.done <- w.compareWithSource(ctx, c, req, raw)
	})
}

// compareWithSource waits for the pool, and compares the snapshot that the source chooses.
func (w *Worker) compareWithSource(ctx context.Context, c *comparing, req stream.Request, raw bool) (r comparisonResult) {
	turn, err := w.cfg.Comparisons.Enter(ctx, w.cfg.ReplicaID, c.urgent)
	if err != nil {
		return comparisonResult{err: err}
	}
	defer turn.Leave()
	ctx, stalled := context.WithCancelCause(turn.Context())
	defer stalled(nil)
	defer func() {
		if r.err != nil {
			r.err = cmp.Or(context.Cause(ctx), r.err)
		}
	}()
	versions := w.catalog.Versions()
	req.Have = c.candidates(versions)
	source, err := w.cfg.Source.Digests(ctx, req, c.urgent)
	if err != nil {
		return comparisonResult{err: err}
	}
	defer source.Close()
	v, ok := versions.Find(source.Step.To)
	if !ok {
		return comparisonResult{err: fmt.Errorf("the source has chosen snapshot %s: %w", source.Step.To, zfs.ErrInvalid)}
	}
	turn.Begin(v.GUID)
	c.expected.Store(source.Step.Estimate)
	c.turn.Store(turn)
	go func() {
		for before := int64(0); loop.Sleep(ctx, comparisonStall) == nil; before = turn.Bytes() + source.Bytes() {
			if turn.Bytes()+source.Bytes() == before {
				stalled(stream.ErrStalled)
			}
		}
	}()
	v.Dataset, r.snapshot = w.l.dataset(), v.GUID
	own := w.cfg.Engine.Digests(ctx, zfs.DigestRequest{Snapshot: v, Raw: raw, Read: turn.Read})
	if r.Finding, r.err = verify.Compare(own, source.Next); r.Blocks.Smallest != 0 {
		r.recordSize = w.recordSize(ctx)
	}
	return r
}

// candidates returns the snapshots that may be compared, the best first. A doubt is best ended at the snapshot after which it
// arose: if that is safe, so are all later ones. Otherwise the newest preferred one is best.
func (c *comparing) candidates(versions zfs.History) (guids []zfs.GUID) {
	list := versions.Snapshots()
	if c.goal.doubt != 0 {
		from, stays := versions.Find(zfs.GUID(c.goal.doubt))
		if !stays { // only the newest is sure to be no earlier
			from = versions.Newest()
		}
		list = slices.DeleteFunc(list, func(v zfs.Version) bool { return v.CreateTXG < from.CreateTXG })
	} else {
		if later := versions.After(zfs.GUID(c.bookmarked)); len(later) > 0 { // an earlier one says nothing about that step
			list = later
		}
		slices.Reverse(list)
		others := slices.DeleteFunc(slices.Clone(list), c.prefers)
		list = append(slices.DeleteFunc(list, func(v zfs.Version) bool { return !c.prefers(v) }), others...)
	}
	for _, v := range list {
		guids = append(guids, v.GUID)
	}
	return guids
}

// prefers reports whether no other program is likely to destroy a snapshot, which it could not while that is read. Another tool
// prunes its own. But if it receives into the source of a backup, it destroys all that follow its newest.
func (c *comparing) prefers(v zfs.Version) bool {
	if c.besideTool {
		return naming.ToolRuns(v)
	}
	return !naming.IsForeign(v.Name)
}

// comparisonDone returns the channel for the result of the running comparison, or nil, which blocks forever.
func (w *Worker) comparisonDone() <-chan comparisonResult {
	if c := w.comparer.running; c != nil {
		return c.done
	}
	return nil
}

// handleComparison records a result or an obstacle. After any other failure the comparison is tried again.
func (w *Worker) handleComparison(r comparisonResult) {
	c, s, now := w.comparer.running, &w.s, timestamppb.Now()
	if w.comparer.running = nil; c.goal != s.comparisonGoal() {
		return
	}
	notes, last := s.proof.notes, cmp.Or(proto.CloneOf(s.proof.last), &tarnv1.Comparison{})
	switch {
	case r.err == nil:
		last = &tarnv1.Comparison{
			Result: r.Result, At: now, EqualAt: last.GetEqualAt(), ObjectCount: r.Count, Objects: r.Objects,
			SnapshotGuid: uint64(r.snapshot), SourceReplicaId: s.a.GetSource().GetReplicaId(),
		}
		if !compared.Damaged(last) {
			notes, last.EqualAt = notes.Compared(r.Blocks, r.recordSize), now
			if _, later := s.f.versions.After(zfs.GUID(notes.Bookmarked)).Find(r.snapshot); later {
				notes.Bookmarked = 0
			}
		}
		w.log.Info("compared with the source", "result", r.Result, "snapshot", r.snapshot, "objects", r.Objects)
	case w.isObstacle(r.err):
		text := r.err.Error()
		last.Obstacle = &tarnv1.ComparisonObstacle{
			At: now, Text: strings.ToValidUTF8(text[:min(len(text), maxObstacle)], ""), SourceReplicaId: s.a.GetSource().GetReplicaId(),
			SourceUnreadable: errors.Is(r.err, zfs.ErrUnreadable),
		}
		w.log.Warn("the copy cannot be compared", "err", r.err)
	default:
		w.retryComparison(c.urgent, r.err)
		return
	}
	last.Order = s.a.GetVerifyOrderedAt()
	s.proof, w.comparer.retry = proofOf(s.proof.of, notes, last), failure{}
}

// isObstacle reports whether a comparison's failure would last. Without a common snapshot that depends on the next pull.
func (w *Worker) isObstacle(err error) bool {
	if errors.Is(err, stream.ErrNoCommon) {
		f := w.failures[doPull]
		return w.s.damage != nil || f != nil && !f.tolerated()
	}
	if isUnexplained(err) {
		return w.comparer.retry.count > 0 && w.comparer.unexplained >= unexplainedTries
	}
	lasting := []error{zfs.ErrUnreadable, zfs.ErrUnsupported, zfs.ErrKey, zfs.ErrStreamRefused}
	return slices.ContainsFunc(lasting, func(class error) bool { return errors.Is(err, class) })
}

func isUnexplained(err error) bool {
	return errors.Is(err, zfs.ErrUnclassified) || errors.Is(err, stream.ErrUnknown)
}

// retryComparison sets the time of the next attempt. A routine comparison waits for up to an hour, since it may begin to read
// much each time.
func (w *Worker) retryComparison(urgent bool, err error) {
	retry := &w.comparer.retry
	if w.comparer.unexplained++; retry.count == 0 || !isUnexplained(err) {
		w.comparer.unexplained = 0
	}
	if retry.add(err, time.Now()); !urgent {
		longest := min(time.Minute<<min(retry.count, 6), time.Hour)
		retry.until = retry.last.Add(longest/2 + rand.N(longest/2))
	}
	w.s.wantPull = w.s.wantPull || w.comparisonAwaitsPull()
	w.log.Debug("the comparison will be tried again", "err", err)
}

// comparisonAwaitsPull reports whether an urgent comparison lacks a snapshot that the source still has.
func (w *Worker) comparisonAwaitsPull() bool {
	return errors.Is(w.comparer.retry.err, stream.ErrNoCommon) && w.s.comparisonNeed(time.Now()) == verify.NeedUrgent
}

// comparisonWait returns ComparisonProgress.waits_for of an urgent comparison, as long as that does not read.
func (w *Worker) comparisonWait() string {
	switch m := &w.comparer; {
	case w.s.comparisonNeed(time.Now()) != verify.NeedUrgent:
		return ""
	case m.retry.err != nil && !errors.Is(m.retry.err, zfs.ErrBusy):
		return m.retry.err.Error()
	}
	return "a pool has other work first"
}

// comparisonProgress returns ReplicaReport.comparing.
func (v *view) comparisonProgress() *tarnv1.ComparisonProgress {
	if c := v.comparing; c != nil && c.turn.Load() != nil {
		return &tarnv1.ComparisonProgress{DoneBytes: c.turn.Load().Bytes(), ExpectedBytes: c.expected.Load()}
	}
	return v.report.GetComparing()
}

// describeProof adds a copy's comparison to its report.
func (w *Worker) describeProof(r *tarnv1.ReplicaReport) {
	if !w.s.f.received.Lasting() {
		return
	}
	if r.Comparison = w.s.proof.last; w.s.proof.notes.Doubt != 0 {
		r.Comparison = cmp.Or(proto.CloneOf(r.GetComparison()), &tarnv1.Comparison{})
		r.Comparison.Unproven = true
	}
	if wait := w.comparisonWait(); wait != "" {
		r.Comparing = &tarnv1.ComparisonProgress{WaitsFor: wait}
	}
}

// damageOf returns the error of a copy whose comparison has found it damaged, or nil.
func damageOf(c *tarnv1.Comparison) error {
	if !compared.Damaged(c) {
		return nil
	}
	return errors.New(display.Difference(c))
}

// doubtReport returns the error report for a doubt that no comparison can end, or nil.
func (w *Worker) doubtReport() *tarnv1.ReplicaError {
	f, obstacle := w.failures[doPull], w.s.standing().Obstacle()
	what, advice := "", "`tarn replica mend SHARE/HOST` sends the copy anew, and keeps its states"
	switch {
	case w.s.proof.notes.Doubt == 0 || !w.s.following():
		return nil
	case f != nil && errors.Is(f.err, zfs.ErrStreamCorrupt):
		what = "ZFS refuses its increments as invalid"
	case obstacle != nil:
		what, advice = "it cannot be compared: "+obstacle.GetText(), "`tarn replica verify SHARE/HOST` tries again; "+advice
	default:
		return nil
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED, Retrying: true, NeedsFullStream: true,
		Message: "the copy may have other block sizes than its source, as after a raised recordsize, and " + what + " (" + advice + ")",
	}
}
