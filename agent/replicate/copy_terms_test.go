package replicate

import (
	"testing"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestStepsOfACopy(t *testing.T) {
	hasFlags := func(s *state) { s.flags = zfs.StreamFlags{Compressed: true}.String() }
	astray := func(s *state) { s.f.astray = true }
	renamed := together(placeIt, func(s *state) { s.a.WantedDataset = "p/new" })
	placeholder := func(s *state) {
		reason := zfs.Property{Value: inventory.ReasonPlaceholder, Source: zfs.SourceLocal}
		s.f.asides = []zfs.Dataset{{Name: "p/aside", User: zfs.Properties{naming.MarkReason: reason}}}
	}
	checkSteps(t, nil, []nextStep{
		{"without snapshots it starts anew", mishap("without snapshots"), doMark},
		{"but not during a stream", together(mishap("without snapshots"), mishap("pulling")), doIdle},
		{"nor with half of one", together(mishap("without snapshots"), mishap("with half a receive")), doIdle},
		{"it notes since when it follows", func(s *state) { s.f.received = nil }, doMark},
		{"it is marked again after a seal", func(s *state) { s.f.marks.Role = inventory.RoleFenced }, doMark},
		{"a disk that has its dataset is the right one", together(mishap("on another disk"), mishap("behind")), doPull},
		{"it keeps the flags of its first stream", hasFlags, doKeepFlags},
		{"once that has ended", together(hasFlags, mishap("pulling")), doIdle},
		{"a placeholder goes", placeholder, doDropPlaceholder},
		{"but not with its children", together(placeholder, mishap("with children aside")), doIdle},
		{"it is unmounted for a rename", together(renamed, mishap("with open files")), doUnmount},
		{"and then renamed", renamed, doMove},
		{"a mount at a former path ends", together(astray, mishap("with open files")), doUnmount},
		{"but only once", astray, doIdle},
		{"clients do not wait for what is not readable", mishap("with waiting clients"), doUnexport},
	})
}

func TestStepsOfACopyDuringARevert(t *testing.T) {
	usual := together(beforeARevert, func(s *state) { s.a.Reverting, s.a.Lineage[0].OwnerReplicaId = true, "src" })
	checkSteps(t, usual, []nextStep{
		{"it waits, since the revert may be cancelled", nil, doIdle},
		{"it follows a complete one", func(s *state) { s.a.Reverting = false }, doMark},
		{"it does not wait while it is writable", mishap("writable"), doReadOnly},
		{"nor as a former owner", mishap("marked as an owner"), doMark},
		{"nor in the middle of a rebase", func(s *state) { s.f.marks.Op = inventory.RebasePrefix + zfs.GUID(1).String() }, doPutAside},
		{"nor after it has reverted", func(s *state) { s.f.marks.Epoch, s.wantPull = 3, true }, doPull},
	})
}

func TestStepsOfACopyWithoutADataset(t *testing.T) {
	candidate := func(s *state) { s.f.former = &adoption.Candidate{} }
	checkSteps(t, mishap("missing"), []nextStep{
		{"half a stream is resumed", mishap("with half a staged receive"), doPullStaging},
		{"unless the source cannot", together(mishap("with half a staged receive"), mishap("with a dead token")), doAbortStaging},
		{"it takes over the former root", mishap("with a former root"), doTakeFormerRoot},
		{"unless another dataset has the name", together(mishap("with a former root"), candidate), doPullStaging},
		{"after a rename its export ends first", together(mishap("renamed away"), mishap("exported")), doUnexport},
		{"and its name is not claimed", together(mishap("renamed away"), mishap("in place and not claimed")), doRefuse},
	})
}

func TestStepsOfACopyThatIsHalfPutAside(t *testing.T) {
	checkSteps(t, together(mishap("in place and not claimed"), mishap("half put aside")), []nextStep{
		{"it claims the name for its clone", mishap("missing"), doClaim},
		{"with that, only the record is left", nil, doFinishAside},
	})
}

func TestStepsOfACopyWithAStagingDataset(t *testing.T) {
	pulled, half := mishap("after a pull"), mishap("with half a staged receive")
	mending := func(s *state) { s.a.OpId, s.a.DamagedGuid, s.f.ds.GUID, s.props.of = "", 7, 7, 7 }
	checkSteps(t, mishap("with an empty staging dataset"), []nextStep{
		{"before a pull it may be a mend's", nil, doIdle},
		{"and so may half a stream", half, doIdle},
		{"after a pull it goes", pulled, doDropStaging},
		{"but not during another", together(pulled, mishap("pulling")), doIdle},
		{"half a stream is aborted", together(pulled, half), doAbortStaging},
		{"and is not destroyed if that fails", together(pulled, half, fails(doAbortStaging)), doIdle},
		{"that of a mend is resumed", together(pulled, half, mending), doPullStaging},
	})
}

func TestStepsOfAReadableCopy(t *testing.T) {
	mounted := mishap("mounted")
	unread := together(mishap("with unread properties"), fails(doProperties))
	tooOpen := together(placeIt, func(s *state) { s.props.share.Values = map[string]string{zfs.PropBarrier: "/p"} })
	checkSteps(t, readableCopy, []nextStep{
		{"it is mounted", nil, doMount},
		{"but not before its history is confirmed", mishap("not confirmed"), doIdle},
		{"nor with unknown properties", unread, doIdle},
		{"nor without a claim", mishap("in place and not claimed"), doIdle},
		{"nor more openly than its source", tooOpen, doIdle},
		{"it is exported", mounted, doExport},
		{"but not if the mount fails", fails(doMount), doIdle},
		{"nor before its history is confirmed", together(mounted, mishap("not confirmed")), doIdle},
		{"nor while its properties are unknown", together(mounted, unread), doIdle},
		{"a suspension ends the export first", together(mounted, mishap("exported"), mishap("suspended")), doUnexport},
	})
}

func TestTermsOfAHeadThatIsTheFinalSnapshot(t *testing.T) {
	checkTerms(t, func(s *state) { s.a.FinalGuid = 1 }, (*state).headIsFinal, []term{
		{"it has arrived", nil, true},
		{"it is yet to come", func(s *state) { s.a.FinalGuid = 2 }, false},
		{"there is neither", func(s *state) { s.a.FinalGuid, s.f.versions = 0, nil }, false},
	})
}

func TestStepsOfADeletion(t *testing.T) {
	unchecked := together(mishap("before the check of its removal"), mishap("with another tool's snapshot"))
	checkSteps(t, func(s *state) { s.a.Role = tarnv1.Role_ROLE_DELETING }, []nextStep{
		{"the claim precedes the end of the export", together(mishap("in place and not claimed"), mishap("exported")), doClaim},
		{"a copy examines its tail for the check", unchecked, doExamineTail},
		{"a former owner has no tail", together(unchecked, mishap("marked as an owner")), doIdle},
		{"another share's is not examined", together(unchecked, mishap("of another share")), doIdle},
		{"nor any without a check", mishap("with another tool's snapshot"), doDropSnapshots},
	})
}

func TestDeletionLeavesADatasetOfAnotherShareAlone(t *testing.T) {
	usual := func(s *state) { s.a.Role, s.f.marks.Share = tarnv1.Role_ROLE_DELETING, "other" }
	checkSteps(t, usual, []nextStep{
		{"it is not claimed", mishap("in place and not claimed"), doGone},
		{"nor unexported", mishap("perhaps exported"), doGone},
		{"nor sealed or put aside", mishap("to be put aside"), doGone},
		{"its receive is not aborted", mishap("with half a receive"), doGone},
		{"its writes do not hold the deletion up", mishap("with an orphan below"), doGone},
	})
}

func TestTermsOfAMemberThatStaysWithItsParent(t *testing.T) {
	usual := func(s *state) {
		s.l = layout{pool: "p", base: "tarn"}
		s.a.KeepUnsent, s.f.away = true, s.l.divergents()+"/parent-2/member"
	}
	checkTerms(t, usual, (*state).staysWithParent, []term{
		{"it lies in a divergent copy", nil, true},
		{"a person gives it up", func(s *state) { s.a.KeepUnsent = false }, false},
		{"it is to be put aside itself", mishap("to be put aside"), false},
	})
}
