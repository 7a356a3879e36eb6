package replicate

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"tarn/agent/adoption"
	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Run reconciles the replica with its assignment until ctx ends, and returns the context's error. It
// leaves an export in place, because a restart of the agent must not interrupt clients while the lease
// is valid.
func (w *Worker) Run(ctx context.Context) error {
	defer w.leave()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		lease := w.cfg.Lease.Changed()
		w.round(ctx)
		timer.Reset(w.sleepTime(time.Now()))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.wake:
		case <-lease:
		case r := <-w.pullDone():
			w.handlePull(r)
		case r := <-w.comparisonDone():
			w.handleComparison(r)
		case job := <-w.jobs:
			job(ctx)
		case <-timer.C:
		}
	}
}

// leave stops the running pull and unregisters the worker from the feed, the cadence and the board.
func (w *Worker) leave() {
	defer w.readers.Wait()
	w.stopComparison()
	w.stopPull()
	w.leaveTurns()
	w.cfg.Team.enter(w, outside)
	w.cfg.Team.block(w.cfg.ReplicaID, time.Time{})
	w.unfollow()
	w.cfg.Cadence.Remove(w.cfg.ReplicaID)
	w.cfg.Board.Withdraw(w.cfg.ReplicaID)
}

// round performs one action after another until none applies, and then reports and runs retention.
func (w *Worker) round(ctx context.Context) {
	begun := time.Now()
	w.begun = begun
	w.retryQuotas()
	for ctx.Err() == nil {
		w.loadAssignment()
		if w.s.a == nil || w.awaitTurn() {
			return
		}
		lease := w.cfg.Lease.Changed()
		if err := w.refresh(ctx); err != nil {
			w.failed(doIdle, err)
			w.leaveTurns()
			w.s.doubtInstant()
			w.tellTeam()
			w.report()
			return
		}
		w.fetchKey(ctx)
		w.lookForKey()
		w.tryKeyFile(ctx)
		w.watchKey()
		w.takeListing()
		if w.s.awaitsBarrier() {
			w.findBarrier()
		}
		w.noteDamage()
		w.dropOutdatedComparison()
		w.s.noteWritableMount()
		w.s.starting = w.cfg.Team.starts(w)
		w.s.crowdsOut = w.s.following() && w.cfg.Team.clears()
		w.updateNeighbours()
		w.finishResync()
		w.giveUpRevert()
		w.awaitSurvey()
		w.lookForContainers(ctx)
		w.s.renewChallenge(time.Now())
		w.s.uncopiedMembers = w.uncopiedMembers.Load()
		w.tellStopped()
		act := w.next()
		if act.kind == doIdle || act.kind == doRefuse {
			w.recordRefusal(act)
			w.lookForUsers(ctx)
			w.lookForObstacles(ctx)
			w.dropOldFailures(begun)
			w.rebindCopy(ctx)
			w.startComparison(ctx)
			w.tellTeam()
			w.report()
			// Retention runs after the report, so that it does not delay news of a received snapshot.
			if w.maintain(ctx) {
				w.report()
			}
			return
		}
		if !w.awaitStart(ctx, act.kind, lease) {
			w.act(ctx, act)
		}
	}
}

// loadAssignment makes the newest assignment the current one, and picks up the requests of Look and Reexport.
func (w *Worker) loadAssignment() {
	w.mu.Lock()
	a := w.assigned
	w.stale, w.asked.look = w.stale || w.asked.look, false
	if w.asked.reexport && w.s.exposed() {
		w.s.export.lapsed = true
	}
	w.asked.reexport = false
	w.mu.Unlock()
	w.s.wantPull, w.feed.answers = w.s.wantPull || w.feed.answers, false
	old := w.s.a
	if a == nil || a == old {
		return
	}
	w.s.a, w.s.l = a, w.l
	w.s.neverFollowed = w.s.neverFollowed || old == nil && !a.GetEstablished()
	w.s.backoff, w.s.hasKeyDir = w.backingOff, w.cfg.Keys != nil
	if startsEpisode(a, old) {
		w.beginEpisode(old)
	} else if old.GetPaused() {
		w.s.begun = time.Now()
	}
	if a.GetListStates() && (!old.GetListStates() || a.GetListRound() != old.GetListRound() || a.GetRemovalCheck().GetPassed()) {
		w.stale = true
	}
	if a.GetPreparingOpId() != old.GetPreparingOpId() {
		w.use.preparing = time.Now()
	}
	if w.resync.ask(a.GetResyncGeneration(), time.Now()) {
		w.s.wantPull, w.compare, w.s.props.ask = true, true, true
	}
	if order := a.GetVerifyOrderedAt(); order != nil && !order.AsTime().Equal(old.GetVerifyOrderedAt().AsTime()) {
		w.compare = true
	}
	if w.s.mayCome(old) {
		w.s.wantPull, w.s.caughtUp = true, false
	}
	if final := zfs.GUID(a.GetFinalGuid()); final != 0 && final != zfs.GUID(old.GetFinalGuid()) {
		_, here := w.s.f.versions.Find(final)
		w.s.wantPull = w.s.wantPull || !here // writes are blocked until it arrives, so do not wait for the feed
	}
	clear(w.failures) // the new assignment may have removed their cause
}

// mayCome reports whether the assignment newly removes a snapshot that this replica does not have.
// Such a snapshot may still be on its way from the source.
func (s *state) mayCome(old *tarnv1.Assignment) bool {
	for _, r := range s.a.GetRemovedSnapshots() {
		same := func(o *tarnv1.WantedSnapshot) bool { return o.GetSnapshotId() == r.GetSnapshotId() }
		if _, here := s.f.versions.Named(naming.UserPrefix + r.GetSnapshotId()); !here && !slices.ContainsFunc(old.GetRemovedSnapshots(), same) {
			return true
		}
	}
	return false
}

// beginEpisode starts a new episode. It stops the previous episode's pull and subscription, and resets its
// state.
func (w *Worker) beginEpisode(old *tarnv1.Assignment) {
	w.stopComparison()
	w.stopPull()
	w.unfollow()
	w.stoppedTree.Store(nil)
	w.s.episode = episode{wantPull: true, begun: time.Now(), touched: true, turn: time.Now().Add(w.s.turnPatience(old, w.cfg.Team.size()))}
	if old.GetRole() != w.s.a.GetRole() { // an administrator may change the properties of an active replica
		w.s.props = shareProperties{base: w.s.props.base, aliases: map[properties.Alias]bool{}}
	}
	if w.s.isTarget() { // it may get no stream, which would check both
		w.compare, w.s.props.ask = true, true
	}
	// A first copy may have repeated a rename before the leader has heard of it.
	w.seek = w.seek || w.s.a.GetEstablished() || w.s.a.GetWantedDataset() != ""
	w.stale = w.stale || w.s.f.ds == nil || firstStage(w.s.a, old) == outside && !w.s.isTarget()
	w.mu.Lock()
	w.view.clock.reset()
	w.view.gone = nil
	w.mu.Unlock()
	w.log.Info("assigned", "role", w.s.a.GetRole(), "epoch", w.s.a.GetEpoch(), "before", old.GetRole())
}

// refresh updates the lease status, and reads the facts again if they may have changed.
func (w *Worker) refresh(ctx context.Context) error {
	a := w.s.a
	had := w.s.lease
	w.s.held = a.GetRole() == tarnv1.Role_ROLE_ACTIVE && w.cfg.Lease.Held(a.GetShareId(), a.GetReplicaId(), a.GetEpoch())
	w.s.lease = w.s.held && !a.GetPaused()
	w.notePause()
	if had != w.s.lease {
		w.s.done, w.s.touched = nil, w.s.touched || w.s.inPlace() // another dataset may have its name by now
	}
	comparing := w.compare && !w.s.pulling
	w.stale = w.stale || w.keyDue(time.Now()) || comparing && !w.s.touched
	w.askCatalog()
	if !w.stale && !w.s.touched || w.s.gone {
		return nil
	}
	f, err := w.renewFacts(ctx)
	if err != nil {
		w.s.opened = w.s.opened && !errors.Is(err, zfs.ErrPoolUnavailable) // a reimported pool may have an intent log to replay
		return err
	}
	w.noticeUnmount(f)
	w.noticeLostHead(f)
	w.s.foundMount = w.s.foundMount || !w.s.mounted()
	w.s.f, w.stale, w.s.touched, w.key.seen, w.s.changedAt = f, false, false, time.Now(), time.Now()
	if f.missed == 1 && demotes(a) { // its confirmation needs a second search
		w.seek, w.stale = true, true
		w.poke()
	}
	w.s.readProof()
	if comparing {
		// A resync also checks for local writes after the head, which otherwise only a failed receive
		// reveals.
		w.compare = false
		w.s.modified = w.s.modified || a.GetRole() == tarnv1.Role_ROLE_SECONDARY && f.marks.Role == inventory.RoleReplica && f.ds.Written > 0
	}
	w.s.released, w.s.opened = w.s.released && !w.s.mounted(), w.s.opened || w.s.mounted()
	if !w.s.looked {
		// A dataset that already followed under this epoch may be exported without a new confirmation.
		w.s.looked, w.s.confirmed = true, f.marks.Role == inventory.RoleReplica && f.marks.Epoch == a.GetEpoch()
	}
	delete(w.failures, doIdle)
	return nil
}

// keyDue reports whether it is time to check if the key was loaded, unloaded or changed by hand.
func (w *Worker) keyDue(now time.Time) bool {
	every := keyCheck
	if w.s.locked() && w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
		every = keyEvery / 2 // each wake-up after keyEvery counts
	}
	if w.s.poolLocked() {
		every = min(every, poolKeyEvery)
	}
	watched := w.s.needsKey() || w.s.poolLocked() || w.s.inheritsKey() && !w.s.following()
	return watched && w.s.f.ds != nil && !w.s.pulling && now.Sub(w.key.seen) > every
}

// lookForKey sets state.keyErr to the reason why a locked dataset's key cannot be loaded, or to nil.
// It keeps the old error value if the text is the same, so that the refusal is logged only once.
func (w *Worker) lookForKey() {
	err := w.keyTrouble()
	if err == nil || w.s.keyErr == nil || w.s.keyErr.Error() != err.Error() {
		w.s.keyErr = err
	}
}

func (w *Worker) keyTrouble() error {
	if !w.s.locked() {
		return nil
	}
	if w.s.inheritsKey() {
		return lockedPool(w.s.f.ds.EncryptionRoot)
	}
	_, err := w.keySources()
	return err
}

// updateNeighbours updates the components that depend on the replica's role: the cadence that takes its
// snapshots, the board that its secondaries read, and the feed of its source's heads.
func (w *Worker) updateNeighbours() {
	w.until.Store(uint64(w.s.lastToSend()))
	if t, ok := w.tracked(); ok && (!w.s.starting || w.isTracked()) {
		w.cfg.Cadence.Set(t)
		w.noticeTracking()
	} else {
		destroyed := w.s.a.GetOneInstant() && w.s.f.ds == nil && w.isTracked()
		w.cfg.Cadence.Remove(w.cfg.ReplicaID)
		if destroyed { // it stays a member until a copy has a round without it
			w.cfg.Cadence.TakeGroup(w.s.a.GetGroupId())
		}
		w.publishFinal()
	}
	if w.s.a.GetRole() == tarnv1.Role_ROLE_SECONDARY && w.s.a.GetSource() != nil {
		w.followSource()
	} else {
		w.unfollow()
	}
}

// act executes one action and records its success or failure.
func (w *Worker) act(ctx context.Context, a action) {
	if w.s.a.GetRole() == tarnv1.Role_ROLE_DELETING && a.kind != doUnexport && a.kind != doGone && w.cfg.PaceDeletion != nil {
		defer w.cfg.PaceDeletion(ctx)()
	}
	w.beforeAction(ctx, a.kind)
	err := w.execute(ctx, a)
	w.s.changedAt = time.Now()
	if ctx.Err() == nil {
		w.reportFence(a.kind, err)
	}
	if errors.Is(err, zfs.ErrBusy) || errors.Is(err, zfs.ErrHeld) {
		w.cfg.Comparisons.End(w.cfg.ReplicaID, 0)
	}
	if err != nil {
		// If all members of a large tree read their facts again, that would delay the one for which they wait.
		w.stale = w.stale || !w.s.starting || !errors.Is(err, datasethome.ErrWaits)
		if ctx.Err() == nil {
			w.failed(a.kind, err)
		}
		return
	}
	if a.kind != doPull && a.kind != doPullStaging { // a pull has only started, and may still fail
		delete(w.failures, a.kind)
	}
	w.log.Debug("did", "action", string(a.kind))
	w.afterAction(ctx, a.kind)
}

// reportFence calls Hooks.Fence if an action has completed a suspension, demotion or seal, or has failed as
// part of one.
func (w *Worker) reportFence(k kind, err error) {
	if name := fenceName(w.s.a, k, err != nil); name != "" {
		w.cfg.Hooks.Fence(name, err)
	}
}

// fenceName returns the name that Hooks.Fence receives for the outcome of an action, or "" if the hook
// is not to be called.
func fenceName(a *tarnv1.Assignment, k kind, failed bool) string {
	part := k == doUnexport || k == doUnmount || k == doReadOnly || k == doFinal || k == doMark
	switch {
	case a.GetRole() == tarnv1.Role_ROLE_ACTIVE && (k == doReadOnly || failed && (k == doUnexport || k == doUnmount)):
		return "suspend"
	case a.GetRole() != tarnv1.Role_ROLE_FENCED || k != doMark && !(failed && part):
		return ""
	case a.GetSeal():
		return "seal"
	}
	return "demote"
}

// recordRefusal ends a round's actions: it records the refusal in a, or clears the last one if a is doIdle.
func (w *Worker) recordRefusal(a action) {
	if a.kind == doIdle {
		w.refusal, w.stale = nil, w.stale || w.s.awaitsBarrier() // a person may move the mountpoint, or remove the note
		return
	}
	w.refused(a)
	if w.obstructed() { // read the facts again next time, as the obstacle may be gone
		w.stale, w.s.unrelated = true, false
	}
}

func (w *Worker) refused(a action) {
	if w.refusal == nil || !errors.Is(w.refusal.err, a.err) {
		w.refusal = &failure{since: time.Now(), err: a.err}
		w.log.Warn("assignment refused", "err", a.err)
	}
	w.code = a.code
}

// lookAgain is the polling interval for obstacles that an operator removes by hand, since the agent is
// not notified of that.
const lookAgain = 2 * time.Second

// obstructed reports whether the current refusal needs an operator to repair the dataset by hand.
func (w *Worker) obstructed() bool {
	if w.refusal == nil {
		return false
	}
	return needsRepair(w.refusal.err) || w.s.f.poolErr != nil
}

// needsRepair reports whether only a person's work on the dataset ends a refusal.
func needsRepair(refusal error) bool {
	_, unfit := errors.AsType[adoption.Obstacle](refusal)
	_, renamed := errors.AsType[renamedAway](refusal)
	_, lacks := errors.AsType[lacksProperties](refusal)
	if unfit || renamed || lacks {
		return true
	}
	byHand := []error{errMissing, errSourceMissing, errForeign, errNotEncrypted, errEncrypted, errInherited}
	return slices.ContainsFunc(byHand, func(err error) bool { return errors.Is(refusal, err) })
}

// dropOldFailures drops the failures whose backoff had expired when the round began and whose action was no
// longer needed. The failure of a pull is kept while a pull is running, since its result is still
// open.
func (w *Worker) dropOldFailures(begun time.Time) {
	for k, f := range w.failures {
		running := w.s.pulling && (k == doPull || k == doPullStaging)
		if f.until.Before(begun) && !running && k != doPrune { // retention runs after this function
			delete(w.failures, k)
		}
	}
}

// sleepTime returns how long the worker may sleep unless an event wakes it.
func (w *Worker) sleepTime(now time.Time) time.Duration {
	wait := min(maintainEvery, w.untilKeyTry(now), cmp.Or(w.s.rest, maintainEvery))
	if w.obstructed() || w.s.awaitsBarrier() || w.upkeep.early.untold != nil {
		wait = min(wait, lookAgain)
	}
	if w.s.a != nil && w.s.locked() {
		wait = min(wait, keyEvery)
	}
	if w.readsKey() {
		wait = min(wait, w.keyPause())
	}
	if !w.s.turn.IsZero() {
		return w.s.turn.Sub(now)
	}
	if w.resync.open() || w.s.starting {
		wait = min(wait, lookAgain)
	}
	if left := w.comparer.retry.until.Sub(now); left > 0 {
		wait = min(wait, left)
	}
	if w.use.found != nil || w.s.target.lingers {
		wait = min(wait, useEvery)
	}
	for k, f := range w.failures {
		if w.s.pulling && (k == doPull || k == doPullStaging) || k == doPrune && w.inPause() {
			continue
		}
		wait = min(wait, max(0, f.until.Sub(now)))
	}
	return max(wait, time.Millisecond)
}
