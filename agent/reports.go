package agent

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/assignments"
	"tarn/agent/retention"
	"tarn/internal/loop"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// reports stores the latest report of each replica, and tracks which ones are unsent. Safe for
// concurrent use.
type reports struct {
	// current returns a replica's current report, or nil. Full reports need it because lag and
	// progress change without being published.
	current func(replicaID string) *tarnv1.ReplicaReport
	news    loop.Signal // there is something to send

	mu       sync.Mutex
	revision uint64          // revision of the assignments; 0 if none have been received
	expected map[string]bool // replicas that must have reported before a report counts as full
	latest   map[string]*tarnv1.ReplicaReport
	changed  map[string]bool
	history  map[string]*history
	sequence uint64
}

// newReports sends news whenever there is something to report.
func newReports(current func(replicaID string) *tarnv1.ReplicaReport, news loop.Signal) *reports {
	return &reports{
		current: current, news: news,
		expected: map[string]bool{}, latest: map[string]*tarnv1.ReplicaReport{}, changed: map[string]bool{}, history: map[string]*history{},
	}
}

// publish stores a worker's newest report and wakes the reporter. The caller must not modify the
// report afterwards.
func (r *reports) publish(report *tarnv1.ReplicaReport) {
	r.mu.Lock()
	id := report.GetReplicaId()
	r.latest[id] = report
	r.changed[id] = true
	r.historyOf(id).note(report, time.Now())
	r.mu.Unlock()
	r.news.Send()
}

// resend queues the latest report of a replica again, because a part that the reporter adds has changed.
func (r *reports) resend(replicaID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latest[replicaID] != nil {
		r.changed[replicaID] = true
		r.news.Send()
	}
}

// step records the result of a finished replication step.
func (r *reports) step(replicaID, result string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.historyOf(replicaID).step(result, time.Now())
}

// holds records the number of holds, by kind, that retention has counted.
func (r *reports) holds(replicaID string, byKind map[string]int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.historyOf(replicaID).holds = byKind
}

// retained records which snapshots remained after a retention run.
func (r *reports) retained(replicaID string, left retention.Retained) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.historyOf(replicaID).retained = left
}

// historyOf returns a replica's history, creating it if needed. The caller holds r.mu.
func (r *reports) historyOf(id string) *history {
	if r.history[id] == nil {
		r.history[id] = &history{}
	}
	return r.history[id]
}

// expect updates the set of replicas that a full report must cover.
func (r *reports) expect(change assignments.Change) {
	r.mu.Lock()
	r.revision = change.Revision
	if change.Whole {
		clear(r.expected)
	}
	for _, a := range change.Before {
		delete(r.expected, a.GetReplicaId())
	}
	for _, a := range change.After {
		r.expected[a.GetReplicaId()] = true
	}
	r.mu.Unlock()
	r.news.Send()
}

// forget drops the data of a replica that left this host, unless it has been assigned again.
func (r *reports) forget(replicaID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.expected[replicaID] {
		delete(r.latest, replicaID)
		delete(r.changed, replicaID)
		delete(r.history, replicaID)
	}
}

// compose builds a report of the changed replicas, or of all replicas if full is set. It marks the
// report as full only when every assigned replica has reported, because the leader concludes that a
// replica missing from a full report does not exist.
func (r *reports) compose(full bool) *tarnv1.ReportRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sequence++
	req := &tarnv1.ReportRequest{Sequence: r.sequence, AssignmentsRevision: r.revision, Full: full && r.revision > 0}
	if full {
		for id := range r.latest {
			if now := r.current(id); now != nil {
				r.latest[id] = now
			} else {
				r.latest[id] = withoutLag(r.latest[id])
			}
		}
		for id := range r.expected {
			req.Full = req.Full && r.latest[id] != nil
		}
		req.Replicas = slices.AppendSeq(make([]*tarnv1.ReplicaReport, 0, len(r.latest)), maps.Values(r.latest))
	} else {
		for id := range r.changed {
			req.Replicas = append(req.Replicas, r.latest[id])
		}
	}
	clear(r.changed)
	return req
}

// giveBack queues the replicas of a failed report again.
func (r *reports) giveBack(req *tarnv1.ReportRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, report := range req.GetReplicas() {
		if latest, known := r.latest[report.GetReplicaId()]; known {
			r.latest[report.GetReplicaId()], r.changed[report.GetReplicaId()] = withoutLag(latest), true
		}
	}
}

// withoutLag returns a report that may be sent late. The leader counts a lag from the arrival of its report, so an old
// one would make the loss of a failover look shorter.
func withoutLag(report *tarnv1.ReplicaReport) *tarnv1.ReplicaReport {
	if report.GetLag() == nil {
		return report
	}
	report = proto.CloneOf(report)
	report.Lag = nil
	return report
}

// history holds the values for metrics that are derived from a replica's successive reports.
type history struct {
	head                  uint64
	verified              time.Time
	done                  int64
	progressed, succeeded time.Time
	attempted             time.Time
	failures              int            // failed steps since the last success
	holds                 map[string]int // by kind, as retention last counted them
	retained              retention.Retained
}

// step counts a finished replication step by its result.
func (h *history) step(result string, now time.Time) {
	if result == "ok" {
		h.failures, h.succeeded = 0, now
	} else {
		h.failures++
	}
}

// note compares a report with the previous one, and updates the times of the last attempt, the last
// progress and the last new snapshot.
func (h *history) note(r *tarnv1.ReplicaReport, now time.Time) {
	if t := r.GetTransfer(); t != nil {
		if h.attempted.IsZero() || t.GetDoneBytes() < h.done || h.done == 0 {
			h.attempted = now
		}
		if t.GetDoneBytes() != h.done {
			h.progressed = now
		}
		h.done = t.GetDoneBytes()
	} else {
		h.done = 0
	}
	if head := r.GetHeadGuid(); head != h.head {
		h.head, h.verified = head, now
	}
}

// samples returns the metrics of the replicas.
func (r *reports) samples() []metrics.LocalReplica {
	r.mu.Lock()
	defer r.mu.Unlock()
	samples := make([]metrics.LocalReplica, 0, len(r.latest))
	for id, report := range r.latest {
		samples = append(samples, sample(report, r.history[id]))
	}
	return samples
}

func sample(r *tarnv1.ReplicaReport, h *history) metrics.LocalReplica {
	s := metrics.LocalReplica{
		Share: r.GetShareId(), Replica: r.GetReplicaId(), Role: label(r.GetObservedRole(), "ROLE_"),
		Lag: math.NaN(), Expected: math.NaN(), Done: math.NaN(), LastProgress: math.NaN(),
		LastSuccess: unix(h.succeeded), LastVerified: unix(h.verified), LastAttempt: unix(h.attempted),
		SourceRolledBack:    r.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK,
		ConsecutiveFailures: h.failures, Snapshots: len(r.GetSnapshots()),
		OldestSnapshot: math.NaN(), NewestSnapshot: math.NaN(), Holds: h.holds, Copies: len(r.GetDivergentCopies()),
		RetentionRun: unix(h.retained.At), RetentionKeep: math.NaN(), RetentionOldest: unix(h.retained.Oldest), Overdue: h.retained.Overdue,
		HistoryBytes: math.NaN(),
	}
	if !h.retained.At.IsZero() {
		s.Snapshots = h.retained.Total
	}
	if keep := h.retained.Keep; keep > 0 {
		s.RetentionKeep = keep.Seconds()
	}
	if r.GetHistory() != nil {
		s.HistoryBytes = float64(r.GetHistory().GetBytes())
	}
	if r.GetLag() != nil {
		s.Lag = r.GetLag().AsDuration().Seconds()
	}
	if t := r.GetTransfer(); t != nil {
		s.Active, s.Expected, s.Done, s.LastProgress = true, float64(t.GetExpectedBytes()), float64(t.GetDoneBytes()), unix(h.progressed)
	}
	if r.GetHeadCreatedAt() != nil {
		s.NewestSnapshot = unix(r.GetHeadCreatedAt().AsTime())
	}
	for _, snap := range r.GetSnapshots() {
		if at := snap.GetTakenAt(); at != nil && !(s.OldestSnapshot <= unix(at.AsTime())) {
			s.OldestSnapshot = unix(at.AsTime())
		}
	}
	if !h.retained.First.IsZero() {
		s.OldestSnapshot = unix(h.retained.First)
	}
	for _, d := range r.GetDivergentCopies() {
		s.PreservedBytes += float64(d.GetUsedBytes())
	}
	return s
}

// label converts an enum value to a metric label: in lower case and without prefix.
func label(value fmt.Stringer, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(value.String(), prefix))
}

// unix returns t in seconds since the Unix epoch, or NaN for the zero time.
func unix(t time.Time) float64 {
	if t.IsZero() {
		return math.NaN()
	}
	return float64(t.UnixNano()) / 1e9
}
