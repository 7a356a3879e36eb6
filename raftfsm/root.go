package raftfsm

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// rootSpecs are the extra specs that say what a share's root directory is like.
var rootSpecs = []string{extraspec.OwnerKey, extraspec.GroupKey, extraspec.ModeKey}

// firstRoot is the root_revision of a new share. The directory of a snapshot or of a dataset
// that is taken over stays as it is, unless somebody asked for another one for this share.
func (tx *txn) firstRoot(s *tarnv1.Share, r *tarnv1.Replica) uint64 {
	asked := slices.ContainsFunc(rootSpecs, func(key string) bool { return slices.Contains(s.GetOwnSpecKeys(), key) })
	found := Cloned(s) || r.GetManagedFrom() != ""
	if tx.s.minVersion < Version7 || found && !asked {
		return 0
	}
	return tx.s.index
}

// rootWanted notes that the active replica's host has something to do to the root
// directory because something else is wanted of it. In between it is its clients'.
func (tx *txn) rootWanted(old, next *tarnv1.Share) {
	if tx.s.minVersion < Version7 {
		return
	}
	for _, key := range rootSpecs {
		if old.GetExtraSpecs()[key] != next.GetExtraSpecs()[key] {
			next.RootRevision = tx.s.index
		}
	}
}

// rootDone ends what rootWanted began, if nothing else is wanted by now. Nobody asked for
// this change of the record, so that its revision stays: a caller may go on from the one
// that the creation answered with.
func (tx *txn) rootDone(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	if !ok || s.GetRootRevision() != t.GetRootRevision() {
		return false
	}
	next := changeShare(s)
	next.RootRevision = 0
	tx.storeShare(next)
	return true
}
