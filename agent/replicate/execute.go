package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tarn/agent/binds"
	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// forceAfter is the number of failed unmounts after which a replica without the right to write uses
// force.
const forceAfter = 2

// execute performs one action. Unless the action's effect is known exactly, it marks the facts as
// stale, so that they are read again before the next action.
func (w *Worker) execute(ctx context.Context, a action) error {
	switch a.kind {
	case doPull, doPullStaging:
		return w.startPull(ctx, a)
	case doExport, doUnexport:
		return w.expose(ctx, a)
	case doStartTarget:
		return w.startTarget(ctx)
	case doStopTarget:
		return w.stopTarget(ctx)
	case doClaim:
		return w.claim(ctx)
	case doFinal:
		return w.finalSnapshot(ctx)
	case doRoot:
		return w.setRoot(ctx)
	case doAskProperties:
		return w.renewProperties(ctx)
	case doProperties:
		return w.copyProperties(ctx)
	case doExamineTail:
		return w.examineTail(ctx)
	case doReadKey:
		return w.readKey(ctx)
	case doCheckSecrets:
		return w.checkSecrets(ctx)
	case doSetQuotas:
		return w.setQuotas(ctx)
	case doLiftQuotas:
		return w.liftQuotasOfCopy(ctx)
	case doForgetQuotas:
		return w.forget(ctx, properties.LeftQuotaMark)
	case doForgetLacked:
		return w.writePropertiesMark(ctx, properties.MarkWithoutLacked(w.s.f.ds.User))
	case doForgetBarrier:
		return w.forget(ctx, zfs.PropBarrier)
	case doNoteEnclosure:
		return w.noteEnclosure(ctx)
	case doMarkQuotas:
		return w.markQuotas(ctx, *w.s.f.ds, w.s.quotaMark())
	case doMount, doUnmount, doWritable, doReadOnly, doMark, doKeepFlags, doResize:
		return w.change(ctx, a)
	}
	w.stale = true
	if role := w.s.a.GetRole(); a.kind == doPutAside || role == tarnv1.Role_ROLE_DELETING || role == tarnv1.Role_ROLE_RELEASING {
		w.cfg.Comparisons.End(w.cfg.ReplicaID, readerPatience)
	}
	if slices.Contains([]kind{doSealHead, doDropEmptyFork, doPutAside, doClearTail, doRetire, doDropSnapshots, doDestroy}, a.kind) {
		if err := w.home().Verify(ctx); err != nil {
			return err
		}
	}
	return w.transform(ctx, a)
}

// forget removes a mark.
func (w *Worker) forget(ctx context.Context, mark string) error {
	w.s.touched = true
	return w.cfg.Engine.Inherit(ctx, w.l.dataset(), mark)
}

// transform performs the actions after which all facts are read again.
func (w *Worker) transform(ctx context.Context, a action) error {
	e := w.cfg.Engine
	switch a.kind {
	case doCreate:
		return w.create(ctx)
	case doClone:
		return w.cloneLocal(ctx)
	case doInstallStaging:
		return w.installStaging(ctx)
	case doAbort:
		err := w.abort(ctx, w.s.f.ds, w.whyAborted())
		w.s.deadToken = false
		return err
	case doAbortStaging:
		err := w.abort(ctx, w.s.f.staging, w.whyAborted())
		w.s.deadToken = false
		return err
	case doLoadKey:
		return w.loadKey(ctx)
	case doReadLog:
		return w.readLog(ctx)
	case doSealHead:
		return w.sealHead(ctx)
	case doDropEmptyFork:
		return w.dropEmptyFork(ctx)
	case doPutAside:
		return w.putAside(ctx)
	case doRebase:
		return w.rebase(ctx)
	case doPromote:
		return e.Promote(ctx, w.l.dataset())
	case doFinishAside:
		return w.finishAside(ctx)
	case doDropMountUnit:
		return w.dropMountUnit(ctx)
	case doNote:
		return e.Set(ctx, w.l.dataset(), w.s.unnoted())
	case doUnseal:
		return w.unseal(ctx)
	case doNotePeers:
		return w.notePeers(ctx)
	case doClearTail:
		return w.clearTail(ctx)
	case doKeepStates:
		return w.keepStates(ctx)
	case doRetire:
		return w.retire(ctx)
	case doDropSnapshots:
		return w.dropOwnSnapshots(ctx)
	case doDestroy:
		err := e.Destroy(ctx, w.l.dataset())
		w.seek = w.seek && err != nil // after a destroy there is no renamed dataset to search for
		return err
	case doDropStaging:
		return w.dropStaging(ctx)
	case doMove:
		return w.moveInTree(ctx)
	case doReunite:
		return w.succeed(ctx, w.s.f.carrier)
	case doDropPlaceholder:
		return e.Destroy(ctx, w.s.f.lastAside(inventory.IsPlaceholder).Name)
	case doGone:
		return w.finish(ctx)
	}
	return w.manage(ctx, a)
}

// manage performs the actions that adopt a dataset or give it back.
func (w *Worker) manage(ctx context.Context, a action) error {
	switch a.kind {
	case doCompare:
		return w.compareFormer(ctx)
	case doRecord:
		return w.recordFormer(ctx)
	case doFree:
		if err := w.home().Unmount(ctx, w.s.f.former.Name, false); err != nil {
			return err
		}
		w.s.formerFree = true
		return nil
	case doAdoptDataset:
		return w.adoptDataset(ctx)
	case doTakeOffer:
		return w.takeOffer(ctx)
	case doTakeFormerRoot:
		return w.takeFormerRoot(ctx)
	case doLeaveLegacy:
		return w.leaveLegacy(ctx)
	case doPath:
		return w.keepPath(ctx)
	case doUnbar:
		return w.unblockMount(ctx)
	case doUntie:
		return w.dropHoldsAndSnapshots(ctx)
	case doAdoptSnaps:
		return w.adoptSnapshots(ctx)
	case doGiveBack:
		return w.uncovered(ctx, w.giveBack)
	}
	return fmt.Errorf("action %q: %w", a.kind, zfs.ErrUnsupported)
}

// change performs the simple actions on the dataset, most of which update the cached facts directly.
func (w *Worker) change(ctx context.Context, a action) error {
	ds, name := w.s.f.ds, w.l.dataset()
	switch a.kind {
	case doMount:
		if err := w.mount(ctx); err != nil {
			return err
		}
		w.tellBinds(ctx, binds.Rebind)
		ds.Mounted, w.s.released, w.s.opened, w.s.f.astray = true, false, true, false
		w.s.foundMount = false
		w.mountSeen()
		w.findBarrier()
		if w.s.remount == remountTried {
			return w.checkMountWritable(ctx)
		}
	case doUnmount:
		if err := w.unmount(ctx, name); err != nil {
			if errors.Is(err, datasethome.ErrWaits) {
				w.cfg.Team.askToClear()
			}
			return err
		}
		ds.Mounted, w.s.released = false, true
		if w.s.remount == remountDue {
			w.s.remount = remountTried
		}
		w.mountSeen()
		w.s.touched = true // the count of written bytes is final only after the unmount
	case doWritable, doReadOnly:
		value := off
		if a.kind == doReadOnly {
			value = on
		}
		if err := w.cfg.Engine.Set(ctx, name, map[string]string{zfs.PropReadOnly: value}); err != nil {
			return err
		}
		ds.ReadOnly = a.kind == doReadOnly
		// zfs-fuse counts the last written bytes only with the next transaction group, for which this has waited.
		w.stale = w.stale || ds.ReadOnly && w.s.f.marks.Role == inventory.RolePrimary && w.s.a.GetRole() != tarnv1.Role_ROLE_FENCED
		if a.kind == doWritable {
			return w.checkMountWritable(ctx)
		}
	case doMark:
		return w.mark(ctx, a)
	case doKeepFlags:
		if err := w.cfg.Engine.Set(ctx, name, map[string]string{naming.MarkFlags: w.s.flags}); err != nil {
			return err
		}
		w.stale = true
	case doResize:
		return w.resize(ctx, name)
	}
	return nil
}

// mark sets the dataset's marks. In the same call it opens or closes the period in tarn:received, if
// the dataset starts to follow another replica or becomes the owner.
func (w *Worker) mark(ctx context.Context, a action) error {
	f, m, props := &w.s.f, a.marks, a.marks.Properties()
	if a.readOnly {
		props[zfs.PropReadOnly] = on
	} else if a.writable {
		props[zfs.PropReadOnly] = off
	}
	received := f.received
	switch last := f.versions.Newest().CreateTXG; {
	case m.Role == inventory.RoleReplica && m.Op == "":
		received = received.Begin(last)
	case m.Role == inventory.RolePrimary:
		received = received.End(last)
	}
	if !slices.Equal(received, f.received) {
		props[naming.MarkReceived] = received.Text(f.boundaries())
	}
	if demotes(w.s.a) {
		props[naming.MarkFencedAt] = fencedAt(w.s.a.GetEpoch(), w.s.head())
	}
	proof := w.proofAs(m)
	proof.addTo(props, *f.ds)
	if err := w.cfg.Engine.Set(ctx, w.l.dataset(), props); err != nil {
		return err
	}
	w.s.adopt(proof)
	for _, mark := range []string{naming.MarkReceived, naming.MarkFencedAt} {
		if text, changed := props[mark]; changed {
			f.noteMark(mark, text)
		}
	}
	f.marks, f.received, f.ds.ReadOnly = m, received, a.readOnly || f.ds.ReadOnly && !a.writable
	w.s.touched = w.s.touched || demotes(w.s.a) // the count of written bytes is certain only after a transaction group
	if a.writable {
		return w.checkMountWritable(ctx)
	}
	return nil
}

// unmount unmounts the dataset. It uses force after forceAfter failures, but only if the right to
// write has ended, because the lease expired or another replica became the owner. A demotion or a revert never
// forces: it waits for its writers, whose data must not be lost. Nor does a remount.
func (w *Worker) unmount(ctx context.Context, name string) error {
	if err := w.stopTarget(ctx); err != nil {
		return err
	}
	reverts := w.s.held && (w.s.reverting() || w.s.a.GetPaused())
	if reverts && w.cfg.AwaitGroup != nil {
		if err := w.cfg.AwaitGroup(w.s.a); err != nil {
			return err
		}
	}
	f, role := w.failures[doUnmount], w.s.a.GetRole()
	over := role == tarnv1.Role_ROLE_ACTIVE && !reverts || role == tarnv1.Role_ROLE_SECONDARY && w.s.f.marks.Role != inventory.RoleReplica
	force := over && !w.s.mustRemount() && f != nil && f.count >= forceAfter
	w.tellBinds(ctx, binds.Unbind)
	if w.s.unclaimed() { // root does not know it as a part of its tree
		return w.cfg.Engine.Unmount(ctx, name, force)
	}
	if demotes(w.s.a) && f == nil {
		w.home().Leave(ctx)
	}
	return w.home().Unmount(ctx, name, force)
}

// resize sets the refquota of an active replica to the share's size, if that is enforced.
func (w *Worker) resize(ctx context.Context, name string) error {
	if w.s.a.GetNoQuota() {
		if err := w.cfg.Engine.Set(ctx, name, unlimited()); err != nil {
			return err
		}
		w.s.f.ds.Quota, w.s.f.ds.RefQuota = 0, 0
		return nil
	}
	want := w.s.a.GetSizeGib() * gib
	props := limited(want)
	if w.s.f.ds.Quota == 0 { // each quota takes a transaction group of its own
		delete(props, zfs.PropQuota)
	}
	err := w.cfg.Engine.Set(ctx, name, props)
	if lacksRoom(err) {
		w.s.sizeRefused = want
		return nil
	}
	if err == nil {
		w.s.f.ds.Quota, w.s.f.ds.RefQuota, w.s.sizeRefused = 0, want, 0
	}
	return err
}

// whyAborted returns the reason for aborting a partial receive, as passed to Hooks.Discarded.
func (w *Worker) whyAborted() string {
	switch {
	case w.s.deadToken, w.s.following() && w.s.tokenUnusable():
		return "dead_token"
	case w.s.a.GetRole() == tarnv1.Role_ROLE_DELETING, w.s.a.GetRole() == tarnv1.Role_ROLE_RELEASING:
		return "removed"
	}
	return "role"
}
