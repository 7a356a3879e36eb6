package replicate

import (
	"strings"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A revert is an epoch that begins at a snapshot although the share has newer data.
// Each replica that has the snapshot puts aside what is newer and goes on from there, so that
// nothing is copied and nothing is thrown away. Until the active replica has done so, nobody
// pulls from it: its dataset is still the old one, or none.

// reverts is the snapshot that an assignment's epoch went back to; 0 if it did not.
func reverts(a *tarnv1.Assignment) zfs.GUID {
	if l := a.GetLineage(); len(l) > 0 && l[len(l)-1].GetReverted() && l[len(l)-1].GetEpoch() == a.GetEpoch() {
		return zfs.GUID(l[len(l)-1].GetBaseGuid())
	}
	return 0
}

// reverting reports that the dataset has not come under an epoch that began with a revert.
func (s *state) reverting() bool { return reverts(s.a) != 0 && s.f.marks.epoch < s.a.GetEpoch() }

// forked is the newest snapshot that the dataset has in common with the share's history; nil
// if it has nothing newer, as far as is known.
func (s *state) forked() *zfs.GUID {
	base := reverts(s.a)
	if _, here := s.f.versions.Find(base); s.reverting() && here && s.head().GUID != base {
		return &base
	}
	return s.diverged
}

// parting takes data that are outside of the share's history out of reach, and aside.
func parting(s *state) []rule {
	f, forked := &s.f, s.forked()
	former := f.marks.role != roleReplica
	_, rebasing := f.marks.rebase()
	leave := former || rebasing || forked != nil || s.modified
	// What the old owner wrote after its newest snapshot becomes a snapshot of its
	// own, so that divergence is always a matter of GUIDs.
	unknown := f.ds.Written < 0 && f.marks.role == rolePrimary && !strings.HasPrefix(f.versions.Newest().Name, naming.DivergentPrefix)
	dirty := s.modified || former && (f.ds.Written > 0 || unknown)
	dirty = dirty && (!s.reverting() || s.hasBase()) // an owner that cannot revert keeps its data as they are
	return []rule{
		must(leave && s.reachable(), do(doUnexport)),
		must(leave && s.mounted() || former && s.open(), do(doUnmount)),
		must(!f.ds.ReadOnly, do(doReadOnly)),
		may(s.barred(), do(doUnbar)),
		may(!s.barred() && s.misplaced(), do(doPath)),
		must(f.marks.role == rolePrimary && !rebasing && s.unread(), do(doReadLog)),
		must(dirty && !rebasing, do(doSealHead)),
		must(s.following() && s.unexamined(), do(doExamineTail)),
		must(s.dead(), do(doAbort)),
		must(rebasing, do(doPutAside)),
		must(forked != nil, s.rebaseTo(forked)),
	}
}
