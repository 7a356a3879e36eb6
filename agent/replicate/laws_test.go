package replicate

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// The laws in this file hold in every state, whatever the order of the rules.

func (s *state) is(role tarnv1.Role) bool { return s.a.GetRole() == role }
func (s *state) isOwner() bool            { return s.is(tarnv1.Role_ROLE_ACTIVE) }
func (s *state) isDeleted() bool          { return s.is(tarnv1.Role_ROLE_DELETING) }
func (s *state) isMine() bool             { return s.f.ds != nil && s.own() }
func (s *state) isSound() bool            { return s.isMine() && !s.epochAhead() && s.f.moved == nil }

// mayWrite reports whether the dataset may be opened for writes.
func (s *state) mayWrite() bool {
	entitled := s.isOwner() && s.lease && !s.exportsPause && s.revertErr == nil
	return entitled && s.isSound() && s.conforms() && !s.unclaimed() && !s.locked() && !s.token()
}

// mayBeRead reports whether a copy may stay mounted.
func (s *state) mayBeRead() bool {
	wanted := s.following() && s.readable() && !s.a.GetSuspended()
	return wanted && s.isSound() && s.f.marks.Role == inventory.RoleReplica && !s.unclaimed() && !s.locked() && len(s.differing()) == 0
}

// isMarkedAsCopy allows the later epoch that an off-site copy may have.
func (s *state) isMarkedAsCopy() bool {
	return s.f.marks.Role == inventory.RoleReplica && s.f.marks.Epoch >= s.a.GetEpoch() && s.f.marks.Op == ""
}

// mayShow reports whether a copy may be mounted or exported anew.
func (s *state) mayShow() bool {
	return s.mayBeRead() && s.isMarkedAsCopy() && s.f.ds.ReadOnly && s.confirmed && s.propertiesRead()
}

// isHealthy reports whether nothing but a pause of its exports is a reason to stop a mounted dataset.
func (s *state) isHealthy() bool {
	return s.isSound() && s.mounted() && (s.isOwner() && s.lease && !s.mustRemount() || s.mayBeRead())
}

func (s *state) mayBeDestroyed() bool {
	proved := s.a.GetRemovalCheck() == nil || s.a.GetRemovalCheck().GetPassed() && s.a.GetRemovalCheck().GetChallenge() == s.challenge.number
	unused := !s.mounted() && !s.reachable() && !s.token()
	return s.isDeleted() && s.isMine() && proved && unused && !s.orphanBelow && !s.a.GetSetAside() && !s.unclaimed() && s.f.moved == nil
}

// mayBeFilled reports whether a missing dataset may be made, as a new share or as a copy.
func (s *state) mayBeFilled() bool {
	isNew := s.isOwner() && !s.a.GetEstablished() && (!s.a.GetEncrypted() || s.hasKeyDir && s.a.GetCloneSource() == nil)
	isCopy := s.following() && !s.onOtherPool()
	return s.f.ds == nil && s.f.away == "" && s.f.moved == nil && !s.exposed() && (isNew || isCopy)
}

func (s *state) hasSealedHead() bool {
	return strings.HasPrefix(s.f.versions.Newest().Name, naming.DivergentPrefix)
}

// allowed says when an action may be taken: it has something to do, and does no harm.
var allowed = map[kind]func(s *state, a action) bool{
	doWritable: func(s *state, _ action) bool { return s.mayWrite() && s.f.ds.ReadOnly },
	doMount: func(s *state, _ action) bool {
		return !s.mounted() && !s.reachable() && (s.mayWrite() && !s.f.ds.ReadOnly && !s.mountBlocked() || s.mayShow())
	},
	doExport: func(s *state, a action) bool {
		if !s.mounted() || s.exported(a.readOnly) || s.exportedElsewhere() && !a.readOnly {
			return false
		}
		return s.mayWrite() && !a.readOnly || s.mayShow() && a.readOnly && !s.a.GetExports().GetServiceOnly()
	},
	doRoot: func(s *state, _ action) bool { return s.mayWrite() && s.mounted() && s.rootPending() },
	doStartTarget: func(s *state, _ action) bool {
		return s.mayWrite() && s.mounted() && s.target.present && s.target.started == ""
	},
	doStopTarget: func(s *state, _ action) bool { return s.target.present && s.wantedTarget() == "" && !s.reachable() },
	doUnexport: func(s *state, _ action) bool {
		withheld := s.isOwner() && s.exportsPause || s.following() && s.a.GetExports().GetServiceOnly()
		return s.waitsInVain() || s.reachable() && (!s.isHealthy() || withheld || s.exportedElsewhere())
	},
	doUnmount:  func(s *state, _ action) bool { return s.isMine() && s.open() && !s.isHealthy() },
	doReadOnly: func(s *state, _ action) bool { return s.isSound() && !s.f.ds.ReadOnly && !(s.isOwner() && s.held) },
	doUnbar: func(s *state, _ action) bool {
		return s.isSound() && s.mountBlocked() && (s.mayWrite() || s.following())
	},
	doPath: func(s *state, _ action) bool { return s.isSound() && s.misplaced() && (s.mayWrite() || s.following()) },
	doMark: func(s *state, a action) bool {
		if a.writable && !(s.lease && s.f.ds.ReadOnly && !s.locked() && !s.unclaimed() && !s.hasMountUnit()) {
			return false
		}
		isPromoted := s.isOwner() && s.f.marks.Role == inventory.RoleReplica
		return s.isSound() && (!isPromoted || s.hasBase() && !s.token()) && (a.marks != s.f.marks || !s.f.received.Lasting() && s.following())
	},
	doFinal: func(s *state, _ action) bool {
		return s.is(tarnv1.Role_ROLE_FENCED) && !s.a.GetSeal() && s.isSound() && !s.open() && !s.reachable() && (!s.final() || s.canReplayLog())
	},
	doLoadKey:       func(s *state, _ action) bool { return s.isSound() && s.locked() && s.keyErr == nil },
	doClaim:         func(s *state, _ action) bool { return s.unclaimed() || s.claimDue() },
	doDropMountUnit: func(s *state, _ action) bool { return s.isSound() && s.hasMountUnit() },
	doReunite:       func(s *state, _ action) bool { return s.f.carrier != "" && s.isMine() && s.inTree() && !s.unclaimed() },
	doFinishAside:   func(s *state, _ action) bool { return s.f.moved != nil && (s.f.away == "" || s.isDeleted()) },
	doAskProperties: func(s *state, _ action) bool { return s.props.outdated && !s.inRecovery() },
	doProperties:    func(s *state, _ action) bool { return s.following() && s.isSound() && s.propertiesDue() },
	doExamineTail: func(s *state, _ action) bool {
		isCopy := s.f.marks.Role == inventory.RoleReplica
		return s.isMine() && s.unexamined() && (s.following() || s.a.GetSeal() || s.markedFenced() || s.isDeleted() && isCopy && s.awaitsCheck())
	},
	doReadLog: func(s *state, _ action) bool { return s.isSound() && s.canReplayLog() && !s.reachable() },
	doSealHead: func(s *state, _ action) bool {
		return s.isMine() && !s.mounted() && (s.following() && s.f.ds.Written > 0 || s.isDeleted() && s.a.GetSetAside() && !s.hasSealedHead())
	},
	doPutAside: func(s *state, _ action) bool {
		return s.isMine() && !s.mounted() && s.a.GetSetAside() && s.hasSealedHead()
	},
	doAbort: func(s *state, _ action) bool {
		return s.isMine() && s.token() && (!s.following() || s.deadToken) && !(s.isDeleted() && s.awaitsCheck())
	},
	doPull: func(s *state, _ action) bool {
		return s.following() && s.isSound() && s.isMarkedAsCopy() && s.f.ds.ReadOnly && s.wantPull && !s.pulling && s.damage == nil && s.a.GetSource() != nil
	},
	doCreate: func(s *state, _ action) bool {
		return s.isOwner() && s.mayBeFilled() && !s.unclaimed() && s.a.GetCloneSource() == nil
	},
	doClone: func(s *state, _ action) bool {
		return s.isOwner() && s.mayBeFilled() && !s.unclaimed() && s.a.GetCloneSource().GetSamePool()
	},
	doPullStaging: func(s *state, _ action) bool {
		from := s.a.GetCloneSource()
		hasSource := s.following() && s.a.GetSource() != nil && s.f.formerRoot == "" || s.isOwner() && from.GetSource() != nil && !from.GetSamePool()
		isUsable := s.f.arrived == 0 && (s.f.staging == nil || s.stagingToken() && !s.deadToken)
		return s.mayBeFilled() && hasSource && isUsable && !s.pulling && !s.unclaimed()
	},
	doTakeFormerRoot: func(s *state, _ action) bool { return s.mayBeFilled() && s.f.formerRoot != "" && !s.pulling },
	doInstallStaging: func(s *state, _ action) bool {
		return s.mayBeFilled() && s.f.arrived != 0 && (s.following() || s.a.GetCloneSource() != nil)
	},
	doAbortStaging: func(s *state, _ action) bool { return s.stagingToken() && s.mayDropStaging(s.deadToken) },
	doDropStaging: func(s *state, _ action) bool {
		return s.f.staging != nil && !s.stagingToken() && s.mayDropStaging(s.f.arrived == 0 && !s.pulling)
	},
	doDropSnapshots: func(s *state, _ action) bool { return s.mayBeDestroyed() && len(s.f.versions) > 0 },
	doDestroy:       func(s *state, _ action) bool { return s.mayBeDestroyed() && len(s.f.versions) == 0 },
	doGone: func(s *state, _ action) bool {
		isLeft := s.isMine() || s.f.staging != nil || s.f.moved != nil || s.f.away != ""
		return s.isDeleted() && !isLeft && !s.awaitsCheck() && !(s.f.ds == nil && s.exposed())
	},
	doRefuse: func(s *state, a action) bool {
		return slices.ContainsFunc(s.obstacles(), func(err error) bool { return isLike(a.err, err) })
	},
	doIdle: func(s *state, _ action) bool { return s.isFailing() || s.isSettled() },
}

// mayDropStaging reports whether a staging dataset is not needed. Beside the dataset of a copy it may be a mend.
func (s *state) mayDropStaging(isUnusable bool) bool {
	switch {
	case s.isDeleted():
		return !s.isMine() && !s.awaitsCheck()
	case s.f.ds == nil:
		return isUnusable
	}
	return !s.pulling && (s.isOwner() || s.pulledIn == s.a.GetEpoch())
}

func isLike(a, b error) bool { return errors.Is(a, b) || a.Error() == b.Error() }

// obstacles returns the reasons for which the assignment cannot be carried out.
func (s *state) obstacles() (all []error) {
	add := func(when bool, err error) {
		if when && err != nil {
			all = append(all, err)
		}
	}
	from := s.a.GetCloneSource()
	add(s.f.away != "", renamedAway{s.f.away, s.l.dataset()})
	switch {
	case s.isDeleted():
		add(s.isMine() && s.orphanBelow && !s.a.GetSetAside(), errUnsent)
	case s.f.ds == nil && s.isOwner():
		add(s.a.GetEstablished() && !s.a.GetPaused(), errMissing)
		add(s.a.GetEncrypted() && from != nil, errKeyedClone)
		add(s.a.GetEncrypted() && !s.hasKeyDir, errNoKeys)
		add(from != nil && from.GetSource() == nil, errNoOrigin)
	case s.f.ds == nil:
		add(s.following() && s.onOtherPool(), otherPool(s.l.pool))
		add(s.following() && s.a.GetSource() == nil && !s.inRecovery(), errNoSource)
	case !s.own() && s.inPlace():
		add(true, nameTaken(s.l.place))
	case !s.own():
		add(true, errForeign)
	case s.epochAhead():
		add(true, errEpochAhead)
	case s.isOwner():
		add(true, s.revertErr)
		add(!s.a.GetPaused() && !s.exportsPause, s.checkEncryption())
		add(!s.a.GetPaused() && !s.exportsPause && s.locked(), s.keyErr)
		add(!s.a.GetPaused() && !s.exportsPause && s.f.marks.Role == inventory.RoleReplica && !s.hasBase(), errNoBase)
	case s.following():
		add(true, s.checkEncryption())
		add(s.a.GetSource() == nil && !s.inRecovery(), errNoSource)
		add(!s.inRecovery(), s.damage)
	}
	return all
}

func (s *state) isFailing() bool {
	return slices.ContainsFunc([]kind{doClaim, doUnexport, doUnmount, doFinal, doMark, doStopTarget, doLoadKey, doProperties}, s.backoff)
}

// isSettled reports whether nothing is left to do, or the replica rightly waits.
func (s *state) isSettled() bool {
	isUnusable := s.stagingToken() && s.deadToken || s.stagingUnusable()
	switch {
	case s.f.moved != nil || s.claimDue() || s.waitsInVain() || s.targetMustStop() || len(s.obstacles()) > 0:
		return false
	case s.isDeleted():
		return s.awaitsCheck() && !(s.isMine() && (s.mounted() || s.reachable() || s.a.GetSetAside() || s.unclaimed()))
	case s.f.ds == nil && s.is(tarnv1.Role_ROLE_FENCED):
		return !s.exposed() && !(s.destroyed() && s.reachable())
	case s.f.ds == nil:
		isFilling := s.pulling && s.f.arrived == 0 && !isUnusable && !s.unclaimed() && (s.following() || s.a.GetCloneSource() != nil)
		return !s.exposed() && (s.a.GetPaused() && s.a.GetEstablished() && s.isOwner() || s.following() && s.inRecovery() && s.f.arrived == 0 || isFilling)
	case s.f.carrier != "" && s.inTree() && !s.unclaimed():
		return false
	case s.isOwner():
		return s.ownerIsSettled()
	case s.following():
		return s.copyIsSettled()
	case s.a.GetSeal():
		return s.markedFenced() && !s.token() && !s.reachable() && !s.mounted() && !s.unexamined()
	}
	return s.markedFenced() && s.final() && s.f.ds.ReadOnly && !s.reachable() && !s.open() && !s.unexamined()
}

func (s *state) ownerIsSettled() bool {
	isClosed := !s.reachable() && !s.open() && (s.held || s.f.ds.ReadOnly)
	switch {
	case !s.lease && !isClosed:
		return false
	case s.a.GetPaused() || s.exportsPause:
		return !s.reachable()
	case !s.conforms() || s.token() || s.locked() || s.unclaimed() || s.hasMountUnit() || s.f.staging != nil && !s.pulling:
		return false
	}
	isServed := s.mounted() && !s.f.ds.ReadOnly && s.exported(false) && !s.mountBlocked() && !s.rootPending()
	return !s.lease || isServed && s.wantedTarget() == s.target.started
}

func (s *state) copyIsSettled() bool {
	isExportWanted := s.mayBeRead() && !s.a.GetExports().GetServiceOnly()
	switch {
	case !s.isMarkedAsCopy() || !s.f.ds.ReadOnly || s.hasMountUnit() || s.mountBlocked() || s.unexamined() || s.propertiesDue():
		return false
	case s.wantPull && s.mayPull() || s.locked() && s.keyErr == nil || s.props.outdated && !s.inRecovery():
		return false
	case s.f.staging != nil && s.mayDropStaging(true) || len(s.f.versions) == 0 && !s.pulling && !s.token():
		return false
	case s.reachable() && (!isExportWanted || !s.mounted() || s.exportedElsewhere()) || s.mounted() && !s.mayBeRead():
		return false
	}
	return !s.mayShow() || s.mounted() && (!isExportWanted || s.exported(true))
}

func TestEachStepIsAllowed(t *testing.T) {
	wrong, taken := map[kind]int{}, map[kind]bool{}
	for s, describe := range manyStates(testenv.Rand(t)) {
		a := step(s)
		taken[a.kind] = true
		if law := allowed[a.kind]; law != nil && law(s, a) && !s.backoff(a.kind) {
			continue
		}
		if wrong[a.kind]++; wrong[a.kind] <= 4 {
			t.Errorf("%s: %s (%v)", describe(), a.kind, a.err)
		}
	}
	for k := range allowed {
		if !taken[k] {
			t.Errorf("no state leads to %q", k)
		}
	}
}

func TestOnlyAStoppedReplicaAcknowledges(t *testing.T) {
	for s, describe := range manyStates(testenv.Rand(t)) {
		want := s.is(tarnv1.Role_ROLE_FENCED) && !s.pulling
		switch {
		case s.a.GetSeal() && s.f.ds == nil:
			want = want && s.f.away == ""
		case s.a.GetSeal():
			want = want && s.markedFenced() && !s.token()
		case s.f.ds == nil:
			want = want && s.f.missed > 1 && !s.reachable()
		default:
			isClosed := s.f.ds.ReadOnly && !s.f.ds.Mounted && s.released && !s.reachable()
			isFinal := s.f.versions.Newest().Name == "tarn-final-3" && s.f.ds.Written == 0
			want = want && isClosed && isFinal && s.markedFenced()
		}
		if s.acked() != want {
			t.Fatalf("%s: acknowledged is %t", describe(), !want)
		}
	}
}

func TestOnlyAClosedDatasetHasAllWritesInItsNextSnapshot(t *testing.T) {
	for s, describe := range manyStates(testenv.Rand(t)) {
		mayGetWrites := s.f.ds == nil || s.lease || s.f.ds.Mounted || !s.released || !s.f.ds.ReadOnly
		if want := !mayGetWrites && s.opened; s.closed() != want {
			t.Fatalf("%s: closed is %t", describe(), !want)
		}
	}
}
