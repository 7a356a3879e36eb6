package replicate

import (
	"testing"

	"tarn/agent/barrier"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// nextStep is a change of a usual state, and the action that is then due.
type nextStep struct {
	name   string
	change func(*state)
	want   kind
}

// checkSteps asks for the next action of a copy in epoch 3, which usual has changed.
func checkSteps(t *testing.T, usual func(*state), all []nextStep) {
	t.Helper()
	for _, next := range all {
		s, _ := varied(variation{apply: together(usual, next.change)})
		if got := step(s); got.kind != next.want {
			t.Errorf("%s: %q (%v), want %q", next.name, got.kind, got.err, next.want)
		}
	}
}

// together returns the change that makes all those which are not nil.
func together(changes ...func(*state)) func(*state) {
	return func(s *state) {
		for _, change := range changes {
			if change != nil {
				change(s)
			}
		}
	}
}

// mishap returns the change that mishaps has under a name.
func mishap(name string) func(*state) {
	for _, m := range mishaps {
		if m.name == name {
			return m.apply
		}
	}
	panic("no mishap is named " + name)
}

func withLocal(name, value string) func(*state) {
	return func(s *state) { s.f.noteMark(name, value) }
}

// beforeARevert gives a replica of epoch 2 the snapshot 2, and begins epoch 3 with a revert to snapshot 1.
func beforeARevert(s *state) {
	s.f.marks.Epoch, s.f.versions = 2, append(s.f.versions, version(2, "tarn.s.2.2", 0))
	s.a.Lineage = append(s.a.Lineage, &tarnv1.LineageEntry{Epoch: 3, OwnerReplicaId: "r", BaseGuid: 1, Reverted: true})
}

// afterACancelledPromotion has an owner demoted in epoch 2, and named again in epoch 3, whose base is gone.
func afterACancelledPromotion(s *state) {
	asOwner(s)
	s.f.marks.Role, s.f.versions[0].Name = inventory.RoleFenced, naming.Final(2, takeover)
	s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: 2, OwnerReplicaId: "r"}, {Epoch: 3, OwnerReplicaId: "r", BaseGuid: 99}}
}

func TestStepsOfAnOwnerWithoutALease(t *testing.T) {
	held := func(s *state) { s.held = true }
	strayReaders := func(s *state) { s.f.astray, s.released, s.foundMount = true, false, true }
	checkSteps(t, asOwner, []nextStep{
		{"a pause does not leave it writable", together(mishap("paused"), mishap("writable")), doReadOnly},
		{"unless only the pause is in the way", together(mishap("paused"), mishap("writable"), held), doIdle},
		{"it reverts", beforeARevert, doMark},
		{"but not while it is paused", together(beforeARevert, mishap("paused")), doIdle},
		{"nor after it has given that up", together(beforeARevert, mishap("after a failed revert")), doRefuse},
		{"it goes on after a cancelled promotion", afterACancelledPromotion, doMark},
		{"a person's mount at a former path stays", strayReaders, doIdle},
		{"a target that will not stop is not started", together(mishap("with a started target"), fails(doStopTarget)), doIdle},
		{"the source of a backup stays writable", func(s *state) {
			s.a.Backup, s.f.ds.ReadOnly = tarnv1.BackupPart_BACKUP_PART_SOURCE, false
		}, doIdle},
		{"and forgets what it has lacked as a copy", together(withLocal(properties.Mark, "acltype=posix"), func(s *state) {
			s.a.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE
		}), doForgetLacked},
	})
}

func TestOnlyAnOwnerWithALeasePreparesItsDataset(t *testing.T) {
	unmounted := together(mishap("unmounted"), mishap("not exported"))
	for _, next := range []nextStep{
		{"canmount is off", mishap("with canmount=off"), doUnbar},
		{"it has no mountpoint", together(unmounted, mishap("without a mountpoint")), doPath},
		{"the root has a new mode", mishap("with a new root mode"), doRoot},
		{"a reservation waits", withLocal(properties.QuotaMark, "reservation=4096"), doSetQuotas},
		{"a barrier is spent", withLocal(zfs.PropBarrier, "/p"), doForgetBarrier},
		{"it lies in a closed directory", func(s *state) { s.enclosure = &barrier.Barrier{Dir: "/p"} }, doNoteEnclosure},
	} {
		checkSteps(t, serving, []nextStep{next})
		checkSteps(t, asOwner, []nextStep{{next.name + ", without a lease", next.change, doIdle}})
	}
}

func TestStepsOfAServingOwner(t *testing.T) {
	unlisted := func(s *state) { s.unlisted = true }
	hasPeer := func(s *state) { s.a.Peers = []*tarnv1.Peer{{ReplicaId: "peer"}} }
	remounts := together(mishap("read-only"), mishap("due for a new mount"))
	astray := together(mishap("unmounted"), mishap("not exported"), func(s *state) { s.f.astray = true })
	unexported := together(mishap("with a systemd target"), mishap("not exported"), fails(doExport))
	hasAddress := func(s *state) { s.a.Exports = &tarnv1.Exports{Service: &tarnv1.Endpoint{InHost: true}} }
	checkSteps(t, serving, []nextStep{
		{"the base of its epoch may be pruned", mishap("without the base of its epoch"), doIdle},
		{"it notes peers whose holds it cannot list", together(unlisted, hasPeer), doNotePeers},
		{"it has none", unlisted, doIdle},
		{"it can list them", hasPeer, doIdle},
		{"it notes a lacked property", withLocal(properties.Mark, "acltype=posix"), doForgetLacked},
		{"a new mount begins with the export", remounts, doUnexport},
		{"and is skipped if that stays", together(remounts, fails(doUnexport)), doWritable},
		{"a mount at a former path ends", together(astray, mishap("with open files")), doUnmount},
		{"but only once", astray, doMount},
		{"its target does not wait for the export", unexported, doStartTarget},
		{"unless that brings its address", together(unexported, hasAddress), doIdle},
		{"it discards a staging dataset", mishap("with an empty staging dataset"), doDropStaging},
		{"a refusal does not back off", together(mishap("of another share"), fails(doRefuse)), doRefuse},
	})
}

func TestStepsOfANewShare(t *testing.T) {
	usual := func(s *state) {
		asOwner(s)
		s.a.Established, s.a.Epoch, s.f.missed = false, 1, 1
	}
	later := func(s *state) { s.a.Epoch = 2 }
	halfCloned := together(mishap("from a snapshot far away"), mishap("with half a staged receive"))
	checkSteps(t, usual, []nextStep{
		{"a later epoch creates nothing", later, doRefuse},
		{"but for a mirror", together(later, func(s *state) { s.a.Mirror = &tarnv1.Mirror{} }), doCreate},
		{"half a stream is resumed", halfCloned, doPullStaging},
		{"unless the source cannot", together(halfCloned, mishap("with a dead token")), doAbortStaging},
		{"an empty share takes no stream's data", mishap("with a complete staging dataset"), doCreate},
	})
}

func TestTermsOfMarksThatMakeWritable(t *testing.T) {
	usual := func(s *state) { s.lease, s.f.ds.User = true, map[string]zfs.Property{} }
	checkTerms(t, usual, func(s *state) bool { return s.markAsOwner().writable }, []term{
		{"a copy that has got the lease", nil, true},
		{"without it", mishap("after the end of a lease"), false},
		{"it is writable already", mishap("writable"), false},
		{"in place", placeIt, true},
		{"systemd may still mount it", mishap("with a mount unit"), false},
	})
}

func TestTermsOfAResize(t *testing.T) {
	sized := func(s *state) { s.a.SizeGib, s.f.ds.RefQuota = 1, gib }
	unlimited := func(s *state) { s.a.NoQuota = true }
	checkTerms(t, sized, (*state).needsResize, []term{
		{"it has its size", nil, false},
		{"and a quota besides", func(s *state) { s.f.ds.Quota = gib }, true},
		{"no size is assigned", func(s *state) { s.a.SizeGib, s.sizeRefused = 0, gib }, false},
		{"it shall have no limit", unlimited, true},
		{"and has none", together(unlimited, func(s *state) { s.f.ds.RefQuota = 0 }), false},
		{"or only a quota", together(unlimited, func(s *state) { s.f.ds.RefQuota, s.f.ds.Quota = 0, gib }), true},
	})
}

func TestTermsOfTheBaseOfAnEpoch(t *testing.T) {
	checkTerms(t, mishap("without the base of its epoch"), (*state).hasBase, []term{
		{"it is gone", nil, false},
		{"it is here", func(s *state) { s.a.Lineage[0].BaseGuid = 1 }, true},
		{"none is named", func(s *state) { s.a.Lineage[0].BaseGuid = 0 }, true},
		{"that of an earlier epoch is gone", func(s *state) { s.a.Lineage[0].Epoch = 2 }, true},
		{"the epoch is another replica's", func(s *state) { s.a.Lineage[0].OwnerReplicaId = "src" }, true},
	})
}

func TestTermsOfAnOwnerThatGoesOn(t *testing.T) {
	checkTerms(t, afterACancelledPromotion, (*state).resumes, []term{
		{"it has its final snapshot", nil, true},
		{"it has lost that", func(s *state) { s.f.versions[0].Name = "tarn.s.2.1" }, false},
		{"it has become a copy since", mishap("marked as a copy"), false},
		{"the former epoch was another replica's", func(s *state) { s.a.Lineage[0].OwnerReplicaId = "src" }, false},
		{"it has to revert", beforeARevert, false},
	})
}
