package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// report builds the replica's report, and publishes it if it has changed.
func (w *Worker) report() {
	r := w.observation()
	w.mu.Lock()
	w.view.listable, w.view.head, w.view.flags = w.listable(), zfs.GUID(r.GetHeadGuid()), w.s.f.flags()
	w.view.received, w.view.lastState, w.view.own = w.s.f.received, w.s.lastState(), w.s.f.ds != nil && w.s.own()
	w.view.pause = w.s.pauseStage()
	w.view.comparing, w.view.blocks = w.comparer.running, w.blocksToTell()
	w.noteLagHead()
	w.view.mayLeaveSite, w.view.closed = w.s.source.mayLeaveSite, w.s.closed()
	w.view.earlier, w.view.taken, w.view.quota = w.s.f.earlier, w.s.f.taken, w.s.f.ds != nil && w.s.f.ds.Quota > 0
	if w.s.a.GetListStates() {
		w.mu.Unlock() // retention reads the view
		r.SnapshotList = w.snapshotList()
		w.mu.Lock()
	}
	w.view.report = r
	w.mu.Unlock()
	if proto.Equal(r, w.last) {
		return
	}
	w.last = r
	w.cfg.Publish(w.Report())
}

func (w *Worker) observation() *tarnv1.ReplicaReport {
	a, f := w.s.a, &w.s.f
	r := &tarnv1.ReplicaReport{
		ReplicaId: a.GetReplicaId(), ShareId: a.GetShareId(), ObservedRole: w.role(), ObservedEpoch: w.epoch(),
		Ready: w.ready(), Exports: w.exports.paths, RuleErrors: w.exports.ruleErrs, Gone: w.s.gone, DirtyBytes: -1,
		ResyncGeneration: w.resync.done, Error: w.problem(), DivergentCopies: copies(f.asides), Damaged: w.s.damage != nil,
		Snapshots: w.snapshots(), AppliedAccessRevision: w.accessRevision(), InUse: w.use.found,
		DifferingProperties: w.s.differing(), LackedBarrier: w.s.lackedBarrier(),
		EarlyPruning: w.upkeep.early.current(time.Now()), MovedTo: w.movedTo(), Tree: w.survey(),
		CheckedOpId: w.checkedOp(),
	}
	if f.ds != nil && !w.s.gone && (w.s.own() || !w.s.inPlace()) {
		w.describe(r)
		w.describeKey(r)
		w.describeProof(r)
		w.describeSettings(r)
	}
	if w.s.revertErr != nil {
		r.RefusedRevertEpoch = a.GetEpoch()
	}
	if w.s.acked() && !w.s.instant.unknown {
		w.acknowledge(r)
	}
	return r
}

// describeRejoining says whether a former owner follows with its own dataset. The leader then withdraws its loss, so a pull
// must have shown that the source has its data. A lag does not show that: the instant of a group gives it one.
func (w *Worker) describeRejoining(r *tarnv1.ReplicaReport) {
	epoch, isRoot := w.s.a.GetEpoch(), w.s.a.GetTree() != nil
	wasOwner, compared := w.s.f.received.Lasting() && !w.s.f.received.Unbroken(), w.s.pulledIn == epoch
	r.Unsurveyed = w.s.following() && (wasOwner && !compared || isRoot && w.surveyedIn.Load() != epoch) // read first, as it is stored last
	r.Rejoined = wasOwner && compared && (!isRoot || w.onlyMembersIn.Load() == epoch)
}

// describe adds the fields that require an existing dataset to the report.
func (w *Worker) describe(r *tarnv1.ReplicaReport) {
	f, n := &w.s.f, w.s.reportedHead()
	r.AtInstant, r.Filling = w.s.instant.snapshot.GUID != 0, w.s.instant.filling
	r.InstantShape, r.NewestShape = w.s.shapes()
	served := w.s.lease && f.ds.Mounted && !f.ds.ReadOnly && w.s.exported(false)
	r.Writable = r.GetReady() && r.GetObservedRole() == tarnv1.Role_ROLE_ACTIVE && (served || w.s.isSource() && !w.s.unclaimed())
	r.UsedBytes, r.HeadGuid, r.History = f.ds.Used, uint64(n.GUID), w.s.extent(time.Now())
	r.History.WaitingStates = int32(w.upkeep.waiting)
	r.DatasetGuid = uint64(w.s.placed().GUID)
	w.describeRejoining(r)
	if n.GUID != 0 && !n.Creation.IsZero() {
		r.HeadCreatedAt = timestamppb.New(w.s.completeUntil(n))
	}
	if f.ds.Mounted && !w.s.isSource() && !w.s.onlyRead() { // those mounts are not tarn's
		r.Mountpoint = f.ds.Mountpoint
	}
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
		if !w.s.rootPending() {
			r.AppliedRootRevision = w.s.a.GetRoot().GetRevision()
		}
		r.Idle = w.idleSincePreparing(n.GUID)
		r.AppliedSizeGib = f.ds.RefQuota / gib
		if w.s.a.GetNoQuota() {
			r.AppliedSizeGib = w.s.a.GetSizeGib()
		}
		if w.s.a.GetSizeGib() == 0 {
			r.AppliedSizeGib = adoption.SizeGiB(f.ds)
		}
		r.SizeBelowUsed = w.s.sizeRefused != 0 && w.s.sizeRefused == w.s.a.GetSizeGib()*gib
	} else {
		// A secondary has no quota, so every size counts as applied.
		r.AppliedSizeGib = w.s.a.GetSizeGib()
	}
}

// describeKey adds to the report whether this host has the key to serve an encrypted share.
func (w *Worker) describeKey(r *tarnv1.ReplicaReport) {
	if r.Encryption, r.StreamsStopped = w.encryption(), w.s.streamsStopped(); w.s.poolLocked() {
		r.KeyState = tarnv1.KeyState_KEY_STATE_MISSING
	}
	if !w.s.needsKey() {
		return
	}
	if w.cfg.Keys != nil {
		r.KeyFile = w.cfg.Keys.Path(w.cfg.ShareID)
	}
	r.KeyState, r.KeyFileMissing = tarnv1.KeyState_KEY_STATE_AVAILABLE, w.key.file.missing
	if w.s.locked() || w.key.file.misfit != nil {
		r.KeyState = tarnv1.KeyState_KEY_STATE_MISSING
	}
}

func (w *Worker) acknowledge(r *tarnv1.ReplicaReport) {
	n := w.s.reportedHead()
	ack := &tarnv1.DemoteAck{OpId: w.s.a.GetOpId(), Epoch: w.s.a.GetEpoch(), HeadGuid: uint64(n.GUID)}
	if !n.Creation.IsZero() {
		ack.HeadCreatedAt = timestamppb.New(w.s.completeUntil(n))
	}
	if w.s.a.GetSeal() {
		r.SealAck, ack.Ahead = ack, w.s.isAhead()
	} else {
		r.DemoteAck, ack.LockHolders = ack, w.exports.lockHolders
	}
}

// role returns the replica's observed role, which lags behind the assigned one during a change.
func (w *Worker) role() tarnv1.Role {
	if w.s.f.ds == nil || w.s.conforms() {
		return w.s.a.GetRole()
	}
	switch w.s.f.marks.Role {
	case inventory.RolePrimary:
		return tarnv1.Role_ROLE_ACTIVE
	case inventory.RoleReplica:
		return tarnv1.Role_ROLE_SECONDARY
	case inventory.RoleFenced:
		return tarnv1.Role_ROLE_FENCED
	}
	return tarnv1.Role_ROLE_UNSPECIFIED
}

func (w *Worker) epoch() uint64 {
	if w.s.f.ds == nil || w.s.conforms() {
		return w.s.a.GetEpoch()
	}
	return w.s.f.marks.Epoch
}

// ready reports whether the dataset conforms to the assignment, apart from lag.
func (w *Worker) ready() bool {
	f := &w.s.f
	if f.ds == nil || !w.s.own() || f.moved != nil || w.refusal != nil || !w.s.conforms() {
		return false
	}
	switch w.s.a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return true
	case tarnv1.Role_ROLE_SECONDARY:
		return w.s.diverged == nil && !w.s.modified && f.versions.Newest().GUID != 0 &&
			(w.s.a.GetRecovering() || !strings.HasPrefix(f.versions.Newest().Name, naming.DivergentPrefix)) // a recovery may bring a divergent copy
	case tarnv1.Role_ROLE_FENCED:
		return w.s.acked()
	}
	return false
}

// accessRevision returns the revision of the access rules that is in force, or 0 if unknown. On a
// replica that must not be exported, the assigned revision counts as applied once the export is
// removed.
func (w *Worker) accessRevision() uint64 {
	e, role := w.s.export, w.s.a.GetRole()
	leaves := role == tarnv1.Role_ROLE_DELETING || role == tarnv1.Role_ROLE_RELEASING
	awaitsData := w.s.following() || w.s.a.GetCloneSource() != nil
	switch {
	case w.s.f.ds != nil && w.s.kind() != "", leaves && !w.s.reachable():
		return w.s.a.GetExports().GetRevision()
	case w.s.f.ds == nil && awaitsData && !w.s.a.GetEstablished(): // its first export will have these rules, or later ones
		return w.s.a.GetExports().GetRevision()
	case w.s.f.ds == nil || e == nil:
		return 0
	case e.active:
		return e.revision
	case w.s.following() && (!w.s.readable() || w.s.locked() || len(w.s.differing()) > 0 || w.s.tooOpen()):
		return w.s.a.GetExports().GetRevision()
	}
	return 0
}

func (w *Worker) snapshots() []*tarnv1.SnapshotReport {
	var list []*tarnv1.SnapshotReport
	for _, s := range w.s.a.GetSnapshots() {
		v, ok := w.s.f.versions.Find(zfs.GUID(s.GetGuid()))
		if s.GetGuid() == 0 && w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
			v, ok = w.s.f.versions.Named(naming.UserPrefix + s.GetSnapshotId())
		}
		ok = ok && w.s.survivesFailover(v)
		r := &tarnv1.SnapshotReport{SnapshotId: s.GetSnapshotId(), Guid: s.GetGuid(), Present: ok}
		if ok {
			r.Guid, r.TakenAt, r.ProviderLocation = uint64(v.GUID), timestamppb.New(v.Creation), v.FullName()
		} else if w.s.adopts(s) {
			r.Error = w.errorsOf[s.GetSnapshotId()]
		} else if t, tracked := w.cfg.Cadence.Tracking(w.cfg.ReplicaID); tracked && t.Err != nil && s.GetGuid() == 0 {
			r.Error = t.Err.Error()
		}
		list = append(list, r)
	}
	for _, s := range w.s.a.GetRemovedSnapshots() {
		_, here := w.s.f.versions.Named(naming.UserPrefix + s.GetSnapshotId())
		list = append(list, &tarnv1.SnapshotReport{
			SnapshotId: s.GetSnapshotId(), Guid: s.GetGuid(), Present: here, Error: w.errorsOf[s.GetSnapshotId()],
			Removed: !here && w.settled() || keepsName(s),
		})
	}
	return list
}

// settled reports whether a snapshot that is absent now will stay absent. A secondary that has not
// caught up may still receive it.
func (w *Worker) settled() bool {
	return w.s.a.GetRole() != tarnv1.Role_ROLE_SECONDARY || w.s.caughtUp
}

func copies(asides []zfs.Dataset) []*tarnv1.DivergentCopy {
	var list []*tarnv1.DivergentCopy
	for _, d := range asides {
		if c := inventory.CopyOf(d); c != nil {
			list = append(list, c)
		}
	}
	return list
}

// problem returns the most important current error for the replica's report, or nil.
func (w *Worker) problem() *tarnv1.ReplicaError {
	if w.refusal != nil {
		return w.refusalReport()
	}
	if w.s.rekeyed() {
		return w.rekeyedReport()
	}
	if !w.s.aheadSince.IsZero() {
		return w.rollbackReport()
	}
	if !w.s.baselessSince.IsZero() {
		return w.baselessReport()
	}
	if w.s.awaitsBarrier() || w.s.a.GetRecovering() && w.s.tooOpen() { // it is why the share is not served
		return w.barrierReport()
	}
	if doubt := w.doubtReport(); doubt != nil {
		return doubt
	}
	if len(w.s.differing()) > 0 {
		return w.propertiesReport()
	}
	if reserved := w.reservationReport(); reserved != nil {
		return reserved
	}
	var worst *failure
	var of kind
	for k, f := range w.failures {
		if !w.tolerates(f) && (worst == nil || f.since.Before(worst.since)) {
			worst, of = f, k
		}
	}
	if t, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID); worst == nil && ok && t.Err != nil {
		// The secondaries are falling behind, and only this replica can report the cause.
		worst, of = &failure{since: t.Failing, err: t.Err}, doSnapshot
	}
	switch {
	case worst != nil:
	case w.s.damage != nil:
		return w.damageReport()
	case w.key.file.misfit != nil && w.s.f.ds != nil:
		return w.keyReport()
	default:
		return cmp.Or(w.treeReport(), w.childReport(), w.quotaReport(), w.propertiesReport(), w.barrierReport(), w.leftQuotasReport())
	}
	code, sentence := explain(of, worst.err)
	if code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE {
		sentence += w.historyAdvice()
	}
	return &tarnv1.ReplicaError{
		Code: code, Message: sentence, Since: timestamppb.New(worst.since), Retrying: true,
		NeedsFullStream: of == doPull && errors.Is(worst.err, zfs.ErrStreamFlags),
	}
}

// mendableCodes are those of the refusals that end by themselves once the cause is repaired.
var mendableCodes = []tarnv1.ReplicaErrorCode{
	tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE,
	tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED,
	tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER,
}

func (w *Worker) refusalReport() *tarnv1.ReplicaError {
	r := w.refusal
	// These errors normally end with the next assignment.
	waits := errors.Is(r.err, errEpochAhead) || errors.Is(r.err, errNoSource)
	_, renamed := errors.AsType[renamedAway](r.err)
	waits = waits || renamed && w.s.inPlace()
	// These are checked periodically, and end when an operator repairs the cause.
	mendable := renamed || w.s.revertErr != nil || slices.Contains(mendableCodes, w.code)
	if waits && time.Since(r.since) < quietFor {
		return nil
	}
	return &tarnv1.ReplicaError{
		Code: w.code, Message: w.withKeyRemedy(r.err), Since: timestamppb.New(r.since), Retrying: waits || mendable,
		ReceivedMarks: w.s.hasReceivedMarks(),
	}
}

// damageReport returns the error report for a dataset with data that its pool cannot read.
func (w *Worker) damageReport() *tarnv1.ReplicaError {
	return &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED, Message: w.s.damage.Error(), Retrying: true}
}

// child returns the name of a dataset that was seen below the replica's, or "" if there is none.
func (w *Worker) child() string {
	if t, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID); ok && !t.Listed.IsZero() {
		return t.Below
	}
	return w.s.below
}

// childReport returns the error report for a child dataset, which is not replicated, or nil if there
// is none.
func (w *Worker) childReport() *tarnv1.ReplicaError {
	below := w.child()
	if below == "" || w.s.inTree() {
		return nil
	}
	if w.s.kind() != "" {
		return &tarnv1.ReplicaError{
			Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, Retrying: true,
			Message: fmt.Sprintf("dataset %s was made below the backup's, and gets no copy. Move it elsewhere, or unmanage the backup and make it anew with -r", below),
		}
	}
	out := path.Join(w.l.pool, path.Base(below))
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, Retrying: true,
		Message: fmt.Sprintf("dataset %s was made below the share's: no other replica gets what is in it, and while it is mounted some NFS servers cannot list the share. "+
			"Take it out with `zfs rename %s %s`, then copy its files into the share, or make it a share of its own with `tarn share manage`. "+
			"A volume can only get a backup, or %s=on", below, display.ShellWord(below), display.ShellWord(out), naming.Exclude),
	}
}

// Harmless reports whether a replica is certainly unmounted or read-only, so that the dead-man need
// not guard it: its demotion is complete, it is a ready secondary, or it is gone.
func Harmless(r *tarnv1.ReplicaReport) bool {
	if r.GetWritable() {
		return false
	}
	switch r.GetObservedRole() {
	case tarnv1.Role_ROLE_FENCED:
		return r.GetDemoteAck() != nil
	case tarnv1.Role_ROLE_SECONDARY:
		return r.GetReady()
	case tarnv1.Role_ROLE_DELETING, tarnv1.Role_ROLE_RELEASING:
		return r.GetGone()
	}
	return false
}
