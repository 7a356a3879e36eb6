package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// After `zfs rollback` on the active replica a copy has the newer data. It keeps them, and follows
// nothing, until the share is written again or a person decides. The copy stores nothing about it:
// each answer of the source is judged anew, also after a restart.

// rolledBack reports whether the source has lost snapshots of the share's history that this copy has
// after common, and was not written since.
func (s *state) rolledBack(common zfs.GUID, last stream.LastWrite) bool {
	lost := slices.DeleteFunc(s.f.versions.After(common), func(v zfs.Version) bool {
		return naming.IsForeign(v.Name) || strings.HasPrefix(v.Name, naming.DivergentPrefix)
	})
	if len(lost) == 0 || last.GUID == 0 || !s.following() || !s.followedOwner(lost) {
		return false
	}
	_, here := s.f.versions.Find(last.GUID)
	return here || last.Shared || last.Created.Before(lost.Newest().Creation) // both by the source's clock
}

// followedOwner reports whether lost snapshots are of the history that the present owner continues. After a
// forced promotion or a revert a copy may have others, which were given up on purpose.
func (s *state) followedOwner(lost zfs.History) bool {
	first, lineage := s.a.GetEpoch(), s.a.GetLineage()
	for i, e := range slices.Backward(lineage) {
		if _, gone := lost.Find(zfs.GUID(e.GetBaseGuid())); gone {
			return true
		}
		first = min(first, e.GetEpoch())
		if e.GetReverted() || i > 0 && lineage[i-1].GetOwnerReplicaId() != e.GetOwnerReplicaId() {
			break
		}
	}
	return slices.ContainsFunc(s.f.versions, func(v zfs.Version) bool {
		epoch, _ := naming.Position(v.Name, s.a.GetShareId())
		return epoch >= first
	})
}

// forked acts on the source's answer that it does not have this copy's newest snapshot.
func (w *Worker) forked(common zfs.GUID, answer error) {
	var last stream.LastWrite
	if fork, ok := errors.AsType[*stream.ForkError](answer); ok {
		last = fork.LastWrite
	} else if w.follow != nil { // a released build tells only its newest snapshot
		seen, _ := w.follow.Seen()
		last = stream.LastWrite{GUID: seen.GUID, Created: seen.Created}
	}
	switch {
	case w.s.unexamined(): // the source is asked again when it is known
	case w.s.onlyTailAfter(common):
		w.s.tail.above = common
	case w.s.rolledBack(common, last):
		w.s.aheadSince, w.s.wantPull = cmp.Or(w.s.aheadSince, time.Now()), w.s.news != w.s.asked
	default:
		w.s.diverged, w.s.aheadSince = &common, time.Time{}
	}
}

// rollbackReport is the error of a copy that waits for that decision.
func (w *Worker) rollbackReport() *tarnv1.ReplicaError {
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Since: timestamppb.New(w.s.aheadSince), Retrying: true,
		Message: fmt.Sprintf("the active replica was rolled back, and this copy has the newer data, up to %s. To go on from them: "+
			"`tarn replica promote %s --force --reason 'mistaken rollback'`. To keep the rollback, write to the share: the newer data are then kept aside",
			w.s.head().Creation.UTC().Format(time.RFC3339), w.cfg.ReplicaID),
	}
}
