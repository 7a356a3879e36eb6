package reconcile

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	"tarn/internal/compared"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// replica derives one replica's transition from its last report.
func (r *round) replica(s *shareFacts, rep *tarnv1.Replica) {
	t := r.transition(rep)
	report := s.report(rep.GetId())
	if until := rep.GetManualReset().GetReplicaStateUntil(); until != nil && r.until(0).AsTime().After(until.AsTime()) {
		t.EndManualState = true
	}
	s.followMove(rep, report.GetMovedTo(), t)
	_, away := r.poolLost(rep)
	switch {
	case away && raftfsm.IsLocalCopy(rep) && raftfsm.IsGoing(rep):
		t.Gone = !r.membersRemain(s, rep) // nothing waits for its disk, so its dataset becomes an orphan
	case deleting(rep):
		r.trackDeletion(s, rep, report, t)
	case raftfsm.Unmanaging(rep.GetStatus()):
		r.trackUnmanage(s, rep, report, t)
	case report == nil:
		r.replicaState(s, rep, nil, rep.GetStatus(), t)
	default:
		r.updateLiveReplica(s, rep, report, t)
	}
	r.updateAccessRevision(s, rep, report, t)
	if !changes(t) {
		r.checkpoint(rep, report)
		return
	}
	raiseHead(rep, report, t)
	r.batch.Replicas = append(r.batch.Replicas, t)
	r.unused = nil
}

// transition returns an empty transition for rep. It reuses the previous one if that stayed empty, as
// nearly all do.
func (r *round) transition(rep *tarnv1.Replica) *raftv1.ReplicaTransition {
	if r.unused == nil {
		r.unused = &raftv1.ReplicaTransition{}
	}
	r.unused.Id, r.unused.ExpectedRevision = rep.GetId(), rep.GetRevision()
	return r.unused
}

func changes(t *raftv1.ReplicaTransition) bool {
	return t.GetStatus() != 0 || t.GetReplicaState() != 0 || t.GetGone() || t.GetError() != nil || t.GetClearError() || t.GetEndManualState() ||
		t.GetSetExportLocations() || t.GetSetRuleErrors() || t.GetSetDivergentCopies() ||
		t.AppliedAccessRevision != nil || t.AppliedSizeGib != nil || t.HeadGuid != nil || t.GetDataset() != "" || t.GetSyncedAt() != nil ||
		len(t.GetRemovedSnapshotIds()) > 0 || t.Unencrypted != nil || t.GetComparison() != nil
}

// followMove adds to t a new name or mountpoint that the host of a replica in place has reported.
func (s *shareFacts) followMove(rep *tarnv1.Replica, to *tarnv1.Place, t *raftv1.ReplicaTransition) {
	if rep.GetDataset() == "" || !strings.HasPrefix(to.GetDataset(), rep.GetPool()+"/") {
		return
	}
	if to.GetDataset() != rep.GetDataset() || s.owner() == rep.GetId() && to.GetPath() != "" && s.GetPath() != "" && to.GetPath() != s.GetPath() {
		t.Dataset, t.Path = to.GetDataset(), to.GetPath()
	}
}

func deleting(rep *tarnv1.Replica) bool {
	return rep.GetStatus() == tarnv1.Status_STATUS_DELETING || rep.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING
}

func (r *round) trackDeletion(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	switch {
	case s.holdsBack(rep), report.GetGone() && r.membersRemain(s, rep):
	case report.GetGone():
		// The share's record is removed with its active replica, so that one has to go last. A lost copy gets an order.
		t.Gone = s.owner() != rep.GetId() || !slices.ContainsFunc(s.replicas, func(o *tarnv1.Replica) bool {
			return o != rep && deleting(o) && (raftfsm.Mirrored(s.Share) || r.view.AccessWaitsFor(s.Share, o))
		})
	case s.owner() != rep.GetId() && keepsUnsent(report):
		t.Gone = true // Only the record goes; the data become an orphan.
		r.reportFailure(s, shareResource(s), actionDelete, keptUnsent)
	case fatal(report) && rep.GetStatus() == tarnv1.Status_STATUS_DELETING && report.GetObservedRole() == tarnv1.Role_ROLE_DELETING:
		t.Status = tarnv1.Status_STATUS_ERROR_DELETING
		t.Error = report.GetError()
		r.reportFailure(s, resourceOf(s, rep), actionDelete, deleteFailed(report.GetError()))
	case raftfsm.Mirrored(s.Share):
		r.finishForcedDeletion(rep)
	}
}

func (r *round) updateLiveReplica(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	status := r.status(s, rep, report)
	if status != rep.GetStatus() || s.firstLaunch(rep, report) {
		t.Status = status
	}
	r.updateError(s, rep, report, status, t)
	r.replicaState(s, rep, report, status, t)
	r.updateExports(s, rep, report, t)
	r.updateUnencrypted(s, rep, report, t)
	r.updateComparison(rep, report, t)
	r.reportPruning(s, rep, report.GetEarlyPruning())
	t.RemovedSnapshotIds = removedSnapshots(rep, report)
	if report.GetReady() && !sameRuleErrors(rep.GetRuleErrors(), report.GetRuleErrors()) {
		t.RuleErrors, t.SetRuleErrors = report.GetRuleErrors(), true
	}
	if size := report.GetAppliedSizeGib(); size > 0 && size != rep.GetAppliedSizeGib() {
		t.AppliedSizeGib = new(size)
	}
	if report.GetReady() && !sameCopies(rep.GetDivergentCopies(), report.GetDivergentCopies()) {
		t.DivergentCopies, t.SetDivergentCopies = report.GetDivergentCopies(), true
	}
}

// updateAccessRevision notes the rules that a host has applied. A tree that is being removed confirms none before its members
// have gone, because a denial waits only for the members that stay.
func (r *round) updateAccessRevision(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	applied := report.GetAppliedAccessRevision()
	if applied > rep.GetAppliedAccessRevision() && (!raftfsm.IsGoing(rep) || !r.membersRemain(s, rep)) {
		t.AppliedAccessRevision = new(applied)
	}
}

// fatal reports whether a report has an error that the agent does not retry.
func fatal(report *tarnv1.ReplicaReport) bool {
	return report.GetError().GetCode() != 0 && !report.GetError().GetRetrying()
}

// serves reports that the owner accepts writes under the share's epoch.
func (s *shareFacts) serves(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	return s.owner() == rep.GetId() && !s.fenced() && report.GetReady() && report.GetWritable() &&
		report.GetObservedRole() == tarnv1.Role_ROLE_ACTIVE && report.GetObservedEpoch() == s.fencing.GetEpoch()
}

// follows reports whether rep is a secondary that is ready and has at least one snapshot.
func (s *shareFacts) follows(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	return s.owner() != rep.GetId() && report.GetReady() && report.GetHeadGuid() != 0
}

// firstLaunch reports whether a replica that was manually reset to available now works for the first
// time. The state must record that in launched_at, because only afterwards does a missing dataset
// count as data loss.
func (s *shareFacts) firstLaunch(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	return rep.GetStatus() == tarnv1.Status_STATUS_AVAILABLE && rep.GetLaunchedAt() == nil && !s.fenced() && s.isHealthy(rep, report)
}

// isHealthy reports whether a replica serves as the owner or follows as a secondary, without a fatal
// error.
func (s *shareFacts) isHealthy(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	if raftfsm.Mirrored(s.Share) {
		return !fatal(report) && s.brickWorks(rep, report)
	}
	return !fatal(report) && (s.serves(rep, report) || s.follows(rep, report))
}

func (r *round) status(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport) tarnv1.Status {
	well := s.isHealthy(rep, report)
	switch rep.GetStatus() {
	case tarnv1.Status_STATUS_CREATING, tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT, tarnv1.Status_STATUS_ERROR:
		if well && !r.membersAreCloned(s) {
			return tarnv1.Status_STATUS_AVAILABLE
		}
		if fatal(report) {
			return tarnv1.Status_STATUS_ERROR
		}
	case tarnv1.Status_STATUS_MANAGE_STARTING, tarnv1.Status_STATUS_MANAGE_ERROR:
		return manageStatus(s, rep, report, well)
	case tarnv1.Status_STATUS_REPLICATION_CHANGE:
		// While the promotion runs nothing but the promotion changes its target.
		if !s.fenced() && well {
			return tarnv1.Status_STATUS_AVAILABLE
		}
	case tarnv1.Status_STATUS_AVAILABLE:
		if fatal(report) {
			return tarnv1.Status_STATUS_ERROR
		}
	}
	return rep.GetStatus()
}

func (r *round) updateError(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, status tarnv1.Status, t *raftv1.ReplicaTransition) {
	switch {
	case busyForeign(rep, report):
		r.reportBusy(s, rep, report, t)
	case fatal(report) && rep.GetError().GetCode() != report.GetError().GetCode():
		t.Error = report.GetError()
		action := actionUpdate
		if rep.GetLaunchedAt() == nil && rep.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			action = actionCreate
		}
		r.reportFailure(s, resourceOf(s, rep), action, Sentence(report.GetError()))
	case !fatal(report) && rep.GetError() != nil && status == tarnv1.Status_STATUS_AVAILABLE:
		t.ClearError = true
	}
}

// replicaState sets a secondary's replica_state in t from measurements; nothing else makes a replica
// in_sync.
func (r *round) replicaState(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, status tarnv1.Status, t *raftv1.ReplicaTransition) {
	if raftfsm.Mirrored(s.Share) {
		r.updateBrickState(s, rep, t)
	}
	if !s.hasSecondaries() || s.owner() == rep.GetId() || (s.fenced() && s.fencing.GetTargetReplicaId() == rep.GetId()) {
		return
	}
	if want := r.measuredState(s, rep, report, status, t); want != rep.GetReplicaState() {
		t.ReplicaState = want
		if rep.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
			t.BehindSince = timestamppb.New(r.now.Add(-r.obs.BehindFor(rep)))
		}
		if fault := s.fault(report); fault != nil && want == tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC {
			r.reportFailure(s, resourceOf(s, rep), actionUpdate, "The replica has fallen behind. "+Sentence(fault))
		}
	}
}

// hasSecondaries reports whether the share has one active replica with secondaries: replication_type readable
// or dr.
func (s *shareFacts) hasSecondaries() bool {
	t := s.GetReplicationType()
	return t == tarnv1.ReplicationType_REPLICATION_TYPE_READABLE || t == tarnv1.ReplicationType_REPLICATION_TYPE_DR
}

func (r *round) measuredState(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, status tarnv1.Status, t *raftv1.ReplicaTransition) tarnv1.ReplicaState {
	const (
		inSync    = tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC
		outOfSync = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	)
	distrusted := compared.Distrusted(compared.Newest(rep, report))
	switch {
	case fatal(report):
		return tarnv1.ReplicaState_REPLICA_STATE_ERROR
	case raftfsm.MayBeAway(rep) && status == tarnv1.Status_STATUS_AVAILABLE:
		if r.offsiteInSync(s, rep, report, t) && !distrusted {
			return inSync
		}
	case distrusted, len(report.GetDifferingProperties()) > 0:
		return outOfSync
	case rep.GetReplicaState() == inSync && r.staysInSync(s, rep, report):
		return inSync
	case rep.GetReplicaState() != inSync && status == tarnv1.Status_STATUS_AVAILABLE && r.entersInSync(s, rep, report):
		return inSync
	case report == nil && rep.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		return rep.GetReplicaState()
	}
	return outOfSync
}

// syncHysteresis returns how far the lag may exceed the RPO before a replica loses in_sync, so that a
// replica near the limit does not flap. Lag grows with time, so a lag above RPO plus hysteresis has
// exceeded the RPO for that long.
func syncHysteresis(rpo time.Duration) time.Duration { return max(2*time.Second, rpo/4) }

func (r *round) staysInSync(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	rpo := assignment.RPO(s.Share)
	limit := rpo + syncHysteresis(rpo)
	seen := s.heard(rep.GetId())
	lag, known := r.obs.Lag(seen)
	if report.GetLag() == nil {
		r.pending = max(r.pending, pendingTime)
	}
	switch {
	case report == nil && known:
		return lag <= limit
	case report == nil:
		// A new leader has no reports yet: trust the state for a while.
		return r.obs.Now.Sub(r.obs.Since) <= max(limit, 2*r.obs.TTL)
	}
	current := report.GetObservedEpoch() == s.fencing.GetEpoch() && report.GetObservedRole() == tarnv1.Role_ROLE_SECONDARY
	if !known {
		// The agent reports no lag until it has taken up its new role, which it never does without its pool.
		return !current && r.obs.Now.Sub(cmp.Or(seen.Unmeasured, seen.At)) <= limit
	}
	return lag <= limit && (!current || s.holdsAll(rep, report, true)) && report.GetResyncGeneration() >= rep.GetResyncGeneration()
}

func (r *round) entersInSync(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	lag, known := r.obs.Lag(s.heard(rep.GetId()))
	return known && report.GetLag() != nil && lag <= assignment.RPO(s.Share) &&
		report.GetReady() && report.GetHeadGuid() != 0 && (raftfsm.IsMember(s.Share) || r.view.Bound(s.Share, rep)) &&
		report.GetObservedRole() == tarnv1.Role_ROLE_SECONDARY && report.GetObservedEpoch() == s.fencing.GetEpoch() &&
		report.GetResyncGeneration() >= rep.GetResyncGeneration() && s.holdsAll(rep, report, false)
}

// holdsAll reports whether the replica has every snapshot that users may rely on: those available on
// the owner or, with own set, those recorded as available on the replica itself. own is for a replica
// that is already in sync.
func (s *shareFacts) holdsAll(rep *tarnv1.Replica, report *tarnv1.ReplicaReport, own bool) bool {
	where := s.owner()
	if own {
		where = rep.GetId()
	}
	for i := range s.snapshots {
		snap := &s.snapshots[i]
		if snap.GetDeleting() || snap.GetGuid() == 0 || snap.on[where].GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			continue
		}
		if !hasSnapshot(report, snap.GetId(), snap.GetGuid()) {
			return false
		}
	}
	return true
}

func hasSnapshot(report *tarnv1.ReplicaReport, id string, guid uint64) bool {
	e := snapshotReport(report, id)
	return e.GetPresent() && e.GetGuid() == guid
}

func snapshotReport(report *tarnv1.ReplicaReport, id string) *tarnv1.SnapshotReport {
	for _, e := range report.GetSnapshots() {
		if e.GetSnapshotId() == id {
			return e
		}
	}
	return nil
}
