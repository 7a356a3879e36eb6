package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// After `zfs rollback` on the active replica, a secondary has newer data than its source. It keeps
// that data and stops following, until the share is written again or an operator decides. This state
// is not stored on disk: it is derived from each answer of the source, also after a restart.

// rolledBack reports whether the source has lost snapshots of the share's history that this secondary
// has after common, and has not been written since.
func (s *state) rolledBack(common zfs.GUID, last stream.LastWrite) bool {
	lost := slices.DeleteFunc(s.f.versions.After(common), func(v zfs.Version) bool {
		return naming.IsForeign(v.Name) || strings.HasPrefix(v.Name, naming.DivergentPrefix)
	})
	if len(lost) == 0 || last.GUID == 0 || !s.following() || !s.followedOwner(lost) {
		return false
	}
	if _, found := lost.Find(last.GUID); found && last.Pruned { // the source remembers a snapshot whose files it still has
		return false
	}
	_, here := s.f.versions.Find(last.GUID)
	return here || last.Shared || last.Created.Before(lost.Newest().Creation) // both times are from the source's clock
}

// followedOwner reports whether the lost snapshots belong to the history that the current owner
// continues. After a forced promotion or a revert, a secondary may have snapshots that were abandoned
// on purpose. So it may after a gap in the lineage, which two opposite takeovers leave.
func (s *state) followedOwner(lost zfs.History) bool {
	first, lineage := s.a.GetEpoch(), s.a.GetLineage()
	for i, e := range slices.Backward(lineage) {
		if _, gone := lost.Find(zfs.GUID(e.GetBaseGuid())); gone {
			return true
		}
		first = min(first, e.GetEpoch())
		if e.GetReverted() || i > 0 && (lineage[i-1].GetOwnerReplicaId() != e.GetOwnerReplicaId() || lineage[i-1].GetEpoch()+1 < e.GetEpoch()) {
			break
		}
	}
	return slices.ContainsFunc(s.f.versions, func(v zfs.Version) bool {
		epoch, _ := naming.Position(v.Name, s.a.GetShareId())
		return epoch >= first
	})
}

// forked handles the source's answer that it lacks this secondary's newest snapshot. The cause is
// another tool's tail or pruning, a rollback of the source, or real divergence.
func (w *Worker) forked(common zfs.GUID, answer error) {
	var last stream.LastWrite
	if fork, ok := errors.AsType[*stream.ForkError](answer); ok {
		last = fork.LastWrite
	}
	w.s.pruned = last.Pruned && !w.s.neverFollowed && w.s.f.marks.Role == inventory.RoleReplica && w.s.isAsSent(w.s.f.versions.After(common))
	switch {
	case w.s.unexamined(): // the tail is examined first, and then the pull is repeated
	case w.s.onlyTailAfter(common):
		w.s.tail.above = common
	case w.s.rolledBack(common, last) && !w.s.forkMayBeEmpty(&common):
		w.s.aheadSince, w.s.baselessSince, w.s.wantPull = cmp.Or(w.s.aheadSince, time.Now()), time.Time{}, w.s.news != w.s.asked
	case w.s.pruned && common == 0: // a full stream after each run of that tool would fill the pool
		w.s.aheadSince, w.s.baselessSince, w.s.wantPull = time.Time{}, cmp.Or(w.s.baselessSince, time.Now()), false
	default:
		w.s.diverged, w.s.aheadSince, w.s.baselessSince = &common, time.Time{}, time.Time{}
	}
}

// isAsSent reports whether the snapshots that the source lacks came from it, so that no failover or change explains them.
func (s *state) isAsSent(lost zfs.History) bool {
	sealed := func(v zfs.Version) bool { return strings.HasPrefix(v.Name, naming.DivergentPrefix) }
	return s.followedOwner(lost) && !slices.ContainsFunc(lost, sealed)
}

// baselessReport returns the error report for a secondary whose last base another tool has destroyed.
func (w *Worker) baselessReport() *tarnv1.ReplicaError {
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NO_COMMON_SNAPSHOT, Since: timestamppb.New(w.s.baselessSince), Retrying: true, NeedsFullStream: true,
		Message: fmt.Sprintf("another program has destroyed tarn's snapshots of the active replica, and this copy has none in common with it. "+
			"Stop that as `tarn runbook pruned snapshots` says. Then `tarn replica mend %s` sends the copy anew, and keeps its history",
			cmp.Or(w.s.a.GetGroupReplicaId(), w.cfg.ReplicaID)),
	}
}

// noticeLostHead makes a secondary pull again if its own newest state is missing from the facts f. An idle source announces
// no head that would do that. The target of a promotion reports it too, since its loss is then longer than its last lag.
func (w *Worker) noticeLostHead(f facts) {
	last := w.s.lastState()
	if _, stays := f.versions.Find(last); stays || last == 0 || !w.s.following() && !w.s.a.GetSeal() {
		return
	}
	w.s.wantPull = true
	w.mu.Lock()
	w.view.clock = lagClock{lostHead: true}
	w.mu.Unlock()
}

// rollbackReport returns the error report for a secondary whose source was rolled back.
func (w *Worker) rollbackReport() *tarnv1.ReplicaError {
	way := fmt.Sprintf("To go on from them: `tarn promote %s --force --reason 'mistaken rollback'`", cmp.Or(w.s.a.GetGroupReplicaId(), w.cfg.ReplicaID))
	if offsite := w.s.a.GetOffsite(); w.s.kind() != "" || offsite != nil && !offsite.GetLocal() { // it is never promoted
		way = fmt.Sprintf("To get them back: `tarn recover %s --from HOST`, with this copy's host", w.cfg.ShareID)
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Since: timestamppb.New(w.s.aheadSince), Retrying: true,
		Message: fmt.Sprintf("the active replica was rolled back, and this copy has the newer data, up to %s. %s. "+
			"To keep the rollback, write to the share: the newer data are then kept aside", w.s.head().Creation.UTC().Format(time.RFC3339), way),
	}
}
