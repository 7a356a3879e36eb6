package reconcile

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// updateExports copies the reported export locations into t while the replica is being served. A
// suspended or fenced replica keeps its previous locations.
func (r *round) updateExports(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	secondary := s.owner() != rep.GetId() && report.GetObservedRole() == tarnv1.Role_ROLE_SECONDARY && report.GetReady()
	if !secondary && !s.serves(rep, report) && !(raftfsm.Mirrored(s.Share) && report.GetWritable()) {
		return
	}
	if secondary && s.aboutToExport(report) || sameExports(rep.GetExportLocations(), report.GetExports()) {
		return
	}
	t.SetExportLocations = true
	for _, e := range report.GetExports() {
		t.ExportLocations = append(t.ExportLocations, &tarnv1.ExportLocation{
			Id: r.exportID(rep, e.GetPath()), ShareId: rep.GetShareId(), ReplicaId: rep.GetId(),
			Path: e.GetPath(), Preferred: e.GetPreferred(), IsAdminOnly: e.GetIsAdminOnly(),
			MountOptions: e.MountOptions,
		})
	}
}

// aboutToExport reports whether a readable secondary is only temporarily without exports, as after a
// promotion or a restart. It keeps its locations, because API clients refer to them by id.
func (s *shareFacts) aboutToExport(report *tarnv1.ReplicaReport) bool {
	return len(report.GetExports()) == 0 && s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_READABLE &&
		report.GetError() == nil && report.GetKeyState() != tarnv1.KeyState_KEY_STATE_MISSING
}

func (r *round) exportID(rep *tarnv1.Replica, path string) string {
	for _, have := range rep.GetExportLocations() {
		if have.GetPath() == path {
			return have.GetId()
		}
	}
	return r.ids()
}

func sameExports(have []*tarnv1.ExportLocation, said []*tarnv1.ReportedExport) bool {
	return slices.EqualFunc(have, said, func(a *tarnv1.ExportLocation, b *tarnv1.ReportedExport) bool {
		same := (a.MountOptions == nil) == (b.MountOptions == nil) && a.GetMountOptions() == b.GetMountOptions()
		return same && a.GetPath() == b.GetPath() && a.GetPreferred() == b.GetPreferred() && a.GetIsAdminOnly() == b.GetIsAdminOnly()
	})
}

func sameRuleErrors(a, b []*tarnv1.RuleError) bool {
	return slices.EqualFunc(a, b, func(a, b *tarnv1.RuleError) bool { return proto.Equal(a, b) })
}

// sameCopies compares two lists of divergent copies. It ignores sizes, whose changes are not worth a
// log entry.
func sameCopies(a, b []*tarnv1.DivergentCopy) bool {
	return slices.EqualFunc(a, b, func(a, b *tarnv1.DivergentCopy) bool {
		return a.GetDataset() == b.GetDataset() && a.GetEpoch() == b.GetEpoch() && a.GetGuid() == b.GetGuid()
	})
}

// raiseHead adds the replica's newest reported snapshot (its head) to a transition that is written
// anyway.
func raiseHead(rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	if guid := report.GetHeadGuid(); guid != 0 && guid != rep.GetHeadGuid() && !t.GetGone() {
		t.HeadGuid = new(guid)
		t.HeadCreatedAt = report.GetHeadCreatedAt()
	}
}

// checkpoint queues a transition for a replica whose head has advanced. It makes the queue due when
// the head in the log is older than CheckpointEvery. That age is measured by the source's clock, which
// affects only how often the log is written.
func (r *round) checkpoint(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	if guid := report.GetHeadGuid(); guid == 0 || guid == rep.GetHeadGuid() || deleting(rep) {
		return
	}
	t := &raftv1.ReplicaTransition{Id: rep.GetId(), ExpectedRevision: rep.GetRevision()}
	raiseHead(rep, report, t)
	behind := report.GetHeadCreatedAt().AsTime().Sub(rep.GetHeadCreatedAt().AsTime())
	if behind < 0 {
		behind = r.now.Sub(rep.GetUpdatedAt().AsTime())
	}
	if r.obs.Missed(rep.GetHostId()) { // it is the base from which the replica will go on
		behind = r.policy.CheckpointEvery
	}
	if rep.GetHeadGuid() == 0 || behind >= r.policy.CheckpointEvery {
		r.due = true
	}
	if rep.GetHeadGuid() == 0 || behind >= min(r.policy.CheckpointEvery, 10*time.Second) {
		r.stale = append(r.stale, t)
	}
}

// finishResize completes an extend or shrink once the owner has applied or refused it.
func (r *round) finishResize(s *shareFacts) {
	pending := s.GetPendingSizeGib()
	report := s.report(s.owner())
	if pending == 0 || report == nil || report.GetObservedEpoch() != s.fencing.GetEpoch() || s.fenced() {
		return
	}
	t := &raftv1.ShareTransition{Id: s.GetId(), ExpectedPendingSizeGib: pending}
	shrinking := s.GetResizeStatus() == tarnv1.Status_STATUS_SHRINKING
	switch {
	case report.GetAppliedSizeGib() == pending:
		t.ResizeStatus, t.CommitSize = tarnv1.Status_STATUS_AVAILABLE, true
	case shrinking && report.GetSizeBelowUsed():
		t.ResizeStatus = tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR
		r.reportFailure(s, shareResource(s), actionUpdate,
			"The share was not shrunk: its data would not fit. Remove data or choose a larger size.")
	default:
		return
	}
	r.batch.Shares = append(r.batch.Shares, t)
}

// finishRootChange completes a change of the share's root directory once the owner has applied it.
func (r *round) finishRootChange(s *shareFacts) {
	if wanted := s.GetRootRevision(); wanted != 0 && s.report(s.owner()).GetAppliedRootRevision() == wanted {
		r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), RootRevision: wanted})
	}
}

func whyNotReverted(report *tarnv1.ReplicaReport) string {
	if report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED {
		return "its host has removed that state meanwhile. `tarn share history` lists the others."
	}
	return "its files stayed in use on its host. Stop the programs that use them, and revert again."
}

func (s *shareFacts) lacksDataset(report *tarnv1.ReplicaReport) bool {
	missing := report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING
	return missing && fatal(report) && report.GetObservedEpoch() == s.fencing.GetEpoch()
}

// finishRevert completes a revert once the owner is ready under the current epoch, or cancels it. If a promotion
// intervened, it warns the users, because the share may have the data from before the revert again.
func (r *round) finishRevert(s *shareFacts) {
	report := s.report(s.owner())
	switch {
	case s.GetResizeStatus() != tarnv1.Status_STATUS_REVERTING || s.fenced():
		return
	case report.GetRefusedRevertEpoch() == s.fencing.GetEpoch():
		r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), RevertedEpoch: s.fencing.GetEpoch(), CancelRevert: true})
		r.reportFailure(s, shareResource(s), actionRevert, "The revert was cancelled, and the share is unchanged: "+whyNotReverted(report))
		return
	case raftfsm.IsMember(s.Share) && s.lacksDataset(report): // or it would never leave its group
		r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), RevertedEpoch: s.fencing.GetEpoch(), CancelRevert: true})
		r.reportFailure(s, shareResource(s), actionRevert,
			"The revert of this member was cancelled: its dataset is missing. `tarn recover NAME --from HOST` gets it from a copy.")
		return
	case !report.GetReady() || report.GetObservedEpoch() != s.fencing.GetEpoch():
		return
	}
	r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), RevertedEpoch: s.fencing.GetEpoch()})
	if l := s.fencing.GetLineage(); !l[len(l)-1].GetReverted() {
		r.reportFailure(s, shareResource(s), actionRevert,
			"A promotion came while the share was being reverted, and the share may have the data from before. Look at them, and revert the share again if it is so.")
	}
}

// updateInstances adds transitions for the snapshot instances on one replica, according to its host's
// report.
func (r *round) updateInstances(s *shareFacts, rep *tarnv1.Replica) {
	report := s.report(rep.GetId())
	for i := range s.snapshots {
		snap := &s.snapshots[i]
		inst := snap.on[rep.GetId()]
		if inst == nil {
			continue
		}
		t := &raftv1.SnapshotTransition{SnapshotId: snap.GetId(), ReplicaId: rep.GetId()}
		said := snapshotReport(report, snap.GetId())
		if snap.GetDeleting() {
			r.trackSnapshotRemoval(s, rep, snap, inst, said, t)
		} else if said != nil && raftfsm.Mirrored(s.Share) {
			trackOwnSnapshot(inst, said, t)
		} else if said != nil {
			r.trackSnapshotPresence(s, rep, snap, inst, said, t)
		}
		if t.GetStatus() != 0 || t.GetRemoved() {
			r.batch.Snapshots = append(r.batch.Snapshots, t)
		}
	}
}

func (r *round) trackSnapshotRemoval(s *shareFacts, rep *tarnv1.Replica, snap *snapshotFacts, inst *tarnv1.SnapshotInstance, said *tarnv1.SnapshotReport, t *raftv1.SnapshotTransition) {
	switch {
	case said.GetRemoved():
		t.Removed = true
	case rep.GetReplaced():
		t.Removed = true // It stays in the divergent copy.
	case snap.GetGuid() == 0 && s.owner() != rep.GetId() && !raftfsm.Mirrored(s.Share):
		t.Removed = true // Never taken, so it cannot be on a secondary.
	case snap.GetUnmanaging():
		r.releaseFailed(s, snap, inst, said, t)
	case said.GetError() != "" && inst.GetStatus() != tarnv1.Status_STATUS_ERROR_DELETING:
		t.Status = tarnv1.Status_STATUS_ERROR_DELETING
		r.reportFailure(s, snapshotResource(snap), actionDelete,
			"The snapshot could not be removed from one of the share's replicas. The host tries again; the replica's error says what is in the way.")
	}
}

func (r *round) trackSnapshotPresence(s *shareFacts, rep *tarnv1.Replica, snap *snapshotFacts, inst *tarnv1.SnapshotInstance, said *tarnv1.SnapshotReport, t *raftv1.SnapshotTransition) {
	const available = tarnv1.Status_STATUS_AVAILABLE
	owner := s.owner() == rep.GetId()
	current := s.report(rep.GetId()).GetObservedEpoch() == s.fencing.GetEpoch()
	switch {
	case said.GetPresent() && snap.GetGuid() == 0:
		if owner && said.GetGuid() != 0 {
			t.Status, t.Guid, t.TakenAt, t.ProviderLocation = available, said.GetGuid(), said.GetTakenAt(), said.GetProviderLocation()
		}
	case said.GetPresent() && said.GetGuid() == snap.GetGuid():
		if inst.GetStatus() != available {
			t.Status, t.ProviderLocation = available, said.GetProviderLocation()
		}
	case inst.GetStatus() == tarnv1.Status_STATUS_ERROR, inst.GetStatus() == tarnv1.Status_STATUS_MANAGE_ERROR:
	case inst.GetStatus() == tarnv1.Status_STATUS_MANAGE_STARTING:
		r.manageFailed(s, snap, said, t)
	case said.GetError() != "" && owner, inst.GetStatus() == available && current:
		t.Status = tarnv1.Status_STATUS_ERROR
		r.reportFailure(s, snapshotResource(snap), actionUpdate,
			"The snapshot is not on the replica that should hold it. Other replicas may have it; see its instances.")
	}
}
