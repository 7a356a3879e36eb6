package raftfsm

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// rootSpecs are the extra specs for owner, group and mode of a share's root directory.
var rootSpecs = []string{extraspec.OwnerKey, extraspec.GroupKey, extraspec.ModeKey}

// initialRootRevision returns the root_revision of a new share; 0 leaves the root directory untouched.
// A clone or an adopted dataset keeps its directory unless the share itself sets one of rootSpecs.
func (tx *txn) initialRootRevision(s *tarnv1.Share, r *tarnv1.Replica) uint64 {
	asked := slices.ContainsFunc(rootSpecs, func(key string) bool { return slices.Contains(s.GetOwnSpecKeys(), key) })
	found := Cloned(s) || r.GetManagedFrom() != ""
	if tx.s.minVersion < Version7 || found && !asked {
		return 0
	}
	return tx.s.index
}

// markRootChange sets root_revision if one of rootSpecs has changed, so that the active replica's host
// applies them once. At all other times the clients control the root directory.
func (tx *txn) markRootChange(old, next *tarnv1.Share) {
	if tx.s.minVersion < Version7 {
		return
	}
	for _, key := range rootSpecs {
		if old.GetExtraSpecs()[key] != next.GetExtraSpecs()[key] {
			next.RootRevision = tx.s.index
		}
	}
}

// finishRootChange clears root_revision, unless another change was requested meanwhile. It keeps the
// share's revision, because no caller made this change: the revision returned by the creation remains
// valid as expected_revision.
func (tx *txn) finishRootChange(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	if !ok || s.GetRootRevision() != t.GetRootRevision() {
		return false
	}
	next := changeShare(s)
	next.RootRevision = 0
	tx.storeShare(next)
	return true
}
