package reconcile

import (
	"cmp"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/compared"
	"tarn/internal/extraspec"
	"tarn/internal/release"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// tarn removes a replica by itself only with the proof that nothing is lost. The proof is made twice: by remove, which
// decides, and by checkRemoval, after the replica has stopped and before its host destroys anything.

// remove returns the step that deletes rep, or the reason why it stays. heir may be nil.
func (l *layout) remove(rep, heir *tarnv1.Replica) step {
	if s := cmp.Or(l.awaitOwner(), l.awaitCopies(rep), l.awaitStandby(rep, heir)); s.why != nil {
		return s
	}
	s := l.prove(rep)
	if s.action == actOrphan {
		s = l.pinFirst(rep, s)
	}
	s.heir = heir
	return s
}

// awaitOwner returns a wait unless the active replica is well. A copy is worth most when its source is lost.
func (l *layout) awaitOwner() step {
	f := l.flawsOf(l.share, l.owner) & forPromise.bars()
	if f == 0 || raftfsm.Mirrored(l.share.Share) {
		return step{}
	}
	s := l.waits("for its active replica on %s, and loses no copy until then: %s", l.hostName(l.owner), l.whyNot(l.share, l.owner, f))
	s.stuck = f&(flawHostDown|flawPoolLost|flawFailed|flawDamaged) != 0
	return s
}

// awaitCopies returns a wait if the share would have too few copies without rep. One that is behind counts, too.
func (l *layout) awaitCopies(rep *tarnv1.Replica) step {
	others := l.all(func(o *tarnv1.Replica) bool { return o != rep && l.good(o) })
	weak := l.find(func(o *tarnv1.Replica) bool { return o != rep && !l.good(o) })
	if len(others) >= l.promised() || weak == nil || l.givenUp(rep.GetHostId()) || l.ownFlaws(l.share, rep)&flawNoData != 0 {
		return step{}
	}
	const reason = "for replica %s to be in_sync: without it there would be too few copies"
	if !l.lost(weak) && weak.GetStatus() != tarnv1.Status_STATUS_ERROR && weak.GetError() == nil { // it is catching up
		return l.waits(reason, weak.GetId())
	}
	s := l.waits(reason+". `tarn replica delete %[1]s --force` gives it up", weak.GetId())
	s.stuck = l.lost(weak) && !l.writtenOff(weak) || weak.GetStatus() == tarnv1.Status_STATUS_ERROR
	return s
}

// awaitStandby returns a wait if rep could serve the share, and its heir could not. Without an heir any copy will do.
func (l *layout) awaitStandby(rep, heir *tarnv1.Replica) step {
	unable := func(o *tarnv1.Replica) flaws { return l.flawsOf(l.share, o) & (noKey | cannotServe | flawUnreachable) }
	standbys := l.all(func(o *tarnv1.Replica) bool {
		return o != rep && l.good(o) && (o == heir || heir == nil && o != l.owner)
	})
	if rep.GetSpareFor() != "" && heir == l.owner { // the share can do without this spare
		return l.awaitStandby(rep, nil)
	}
	if raftfsm.IsBackup(l.share.Share) || unable(rep) != 0 || l.lost(rep) || len(standbys) == 0 ||
		slices.ContainsFunc(standbys, func(o *tarnv1.Replica) bool { return unable(o) == 0 }) {
		return step{}
	}
	first := standbys[0]
	return l.blocked("waits for replica %s, which could not take over as %s can: %s", first.GetId(), rep.GetId(), l.advise(l.share, first, unable(first)))
}

// awaitVerified returns a wait until each dataset of a heir has been compared with its source once, and has that ordered. The
// snapshots of a spoiled copy have the right GUIDs.
func (l *layout) awaitVerified(rep, heir *tarnv1.Replica) (s step) {
	isOld := func(o *tarnv1.Replica) bool { return release.Of(l.hostForDrain(o.GetHostId())) < release.Comparing }
	if l.view.CommandVersion() < raftfsm.Version15 || isOld(heir) || isOld(l.owner) {
		return step{}
	}
	if l.lost(rep) || l.lost(l.owner) {
		return step{}
	}
	for share, part := range l.parts(heir) {
		c := part.GetComparison()
		answered := c.GetAt() != nil || c.GetObstacle() != nil
		if answered || extraspec.VerifyPeriod(share.GetExtraSpecs()) == 0 || l.view.CheckVerifiable(part) != nil {
			continue
		}
		s = l.waits("for replica %s, which takes the place of %s, to be compared with the active replica", heir.GetId(), rep.GetId())
		if part.GetVerifyOrderedAt() == nil {
			s.unverified = part
			break
		}
	}
	return s
}

// prove returns the step that removes rep if all its data are elsewhere. On a given-up host the dataset stays.
func (l *layout) prove(rep *tarnv1.Replica) step {
	switch f := l.flawsOf(l.share, rep); {
	case l.givenUp(rep.GetHostId()):
		return step{action: actOrphan}
	case f&(flawHostDown|flawPoolLost) != 0:
		return l.blocked("waits for %s to list the snapshots of replica %s: %s. `tarn host replace %[1]s --to HOST` goes on without a lost host, "+
			"and `tarn replica delete %[2]s --force` gives up the replica", l.hostName(rep), rep.GetId(), l.whyNot(l.share, rep, f&absent))
	case f&flawAhead != 0:
		return l.blocked("waits for a decision about replica %s: %s", rep.GetId(), RollbackAdvice(rep.GetId()))
	}
	return cmp.Or(l.compare(rep).objection(), l.awaitObstacles(rep), l.deleteOrOrphan(rep))
}

// deleteOrOrphan removes only the record of a replica that has a user's empty containers below it. Their size suggests
// that they have no files, which is no proof.
func (l *layout) deleteOrOrphan(rep *tarnv1.Replica) step {
	if l.emptyContainerBelow(rep) != "" {
		return step{action: actOrphan}
	}
	return step{action: actDelete}
}

func (l *layout) emptyContainerBelow(rep *tarnv1.Replica) string {
	for s, part := range l.parts(rep) {
		if list := l.listOf(s, part); list.GetForeignChildrenEmpty() {
			return list.GetForeignChild()
		}
	}
	return ""
}

// awaitObstacles returns a wait if rep has other files than its source, a dataset below it that has no copy, or a snapshot
// that a user holds.
func (l *layout) awaitObstacles(rep *tarnv1.Replica) step {
	for s, part := range l.parts(rep) {
		if compared.Newest(part, s.report(part.GetId())).GetResult() == tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT {
			return l.blocked("keeps replica %s, since it differs from the active replica, which may be the wrong one: "+
				"`tarn replica unmanage %[1]s` keeps it as a plain dataset, and `tarn replica delete %[1]s` gives it up", rep.GetId())
		}
		list := l.listOf(s, part)
		if child := list.GetForeignChild(); child != "" && !list.GetForeignChildrenEmpty() {
			return l.blocked("keeps replica %s, since the dataset %s below it has no copy: move that away with `zfs rename` (with NFS-Ganesha, after `zfs set tarn:exclude=unmount`), "+
				"or keep both as plain datasets with `tarn replica unmanage %[1]s`", rep.GetId(), child)
		}
		if held := list.GetHeldSnapshot(); held != "" {
			return l.blocked("keeps replica %s, since its snapshot %s is held: end that with `zfs release`, "+
				"or keep it as a plain dataset with `tarn replica unmanage %[1]s`", rep.GetId(), held)
		}
	}
	return step{}
}

// checkRemovals advances the removal checks of a share's replicas. Those of members go with their group's.
func (r *round) checkRemovals(s *shareFacts) {
	for _, rep := range s.replicas {
		if rep.GetRemovalCheck() == nil {
			continue
		}
		r.pending = max(r.pending, pendingRepair)
		if l := r.layoutOf(s); l != nil && !s.holdsBack(rep) {
			commands, _ := l.checkRemoval(rep)
			for _, cmd := range commands {
				r.propose(cmd)
			}
		}
	}
}

// checkRemoval returns the commands that are due for a replica with a removal check, and the reason if it has not
// passed. A check that has passed is withdrawn as soon as the proof no longer holds.
func (l *layout) checkRemoval(rep *tarnv1.Replica) (commands []*raftv1.Command, wait step) {
	c, copies := l.compare(rep), l.with(rep).awaitCopies(rep)
	wait = cmp.Or(l.awaitOwner(), copies, c.objection(), c.awaitPins())
	verb, changed := &raftv1.CheckRemoval{Checks: map[string]*tarnv1.RemovalCheck{}}, false
	for s, part := range l.parts(rep) {
		check := &tarnv1.RemovalCheck{Challenge: cmp.Or(l.listOf(s, part).GetChallenge(), part.GetRemovalCheck().GetChallenge()), Passed: wait.why == nil}
		verb.Checks[part.GetId()], changed = check, changed || !proto.Equal(check, part.GetRemovalCheck())
	}
	switch {
	case !raftfsm.Mirrored(l.share.Share) && (l.awaitOwner().stuck || copies.stuck):
		verb.Cancel, changed = true, true
	case c.refuted() && !c.unpinned || l.givenUp(rep.GetHostId()):
		return []*raftv1.Command{removal(rep, true)}, wait
	case c.refuted() || c.objection().why == nil && !c.arriving:
		commands = l.pinCommands(c.pins)
	}
	if changed {
		commands = append(commands, &raftv1.Command{Verb: &raftv1.Command_CheckRemoval{CheckRemoval: verb}})
	}
	return commands, wait
}

// with returns the layout as it was before the deletion of rep began. Without rep, each replica that was made in its place
// would count as a promised copy, and the second proof would withdraw a removal that the first decides again.
func (l *layout) with(rep *tarnv1.Replica) *layout {
	before := *l
	before.home = append(slices.Clone(l.home), rep)
	return &before
}

// removal returns the command with which tarn deletes a replica, or with orphan only its record.
func removal(rep *tarnv1.Replica, orphan bool) *raftv1.Command {
	return &raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
		Id: rep.GetId(), ExpectedRevision: rep.GetRevision(), Automatic: true, Force: orphan,
	}}}
}

// parts yields rep and the members' replicas that go with it, each with its share.
func (l *layout) parts(rep *tarnv1.Replica) iter.Seq2[*shareFacts, *tarnv1.Replica] {
	return func(yield func(*shareFacts, *tarnv1.Replica) bool) {
		for _, m := range append([]*tarnv1.Share{l.share.Share}, l.view.MembersOf(l.share.Share)...) {
			part := l.view.Beside(m, rep)
			if part != nil && (rep.GetRemovalCheck() == nil || part.GetRemovalCheck() != nil) && !yield(l.facts(m), part) {
				return
			}
		}
	}
}
