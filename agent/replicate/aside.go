package replicate

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
)

// sealHead snapshots and holds data that was written outside the share's lineage, so that the next
// pull detects the divergence by GUID.
func (w *Worker) sealHead(ctx context.Context) error {
	full := w.l.dataset() + "@" + w.unusedSnapshotName(naming.DivergentPrefix+strconv.FormatUint(w.s.writtenEpoch(w.s.f.marks), 10))
	if err := w.despiteQuotas(ctx, func() error { return w.cfg.Engine.Snapshot(ctx, full) }); err != nil {
		return err
	}
	w.s.modified, w.s.wantPull = false, true
	return w.cfg.Engine.Hold(ctx, naming.HoldDivergent, full)
}

// whyAside returns the value of naming.MarkReason for the replica's dataset.
func (w *Worker) whyAside(ctx context.Context) string {
	s, d := &w.s, *w.s.f.ds
	if d.Local(naming.MarkContainer) != "" && len(s.f.versions) == 0 {
		if base, err := w.cfg.Engine.Dataset(ctx, w.l.root()); err == nil && !inventory.MayHaveFiles(d, base.Referenced) {
			return inventory.ReasonPlaceholder
		}
	}
	switch {
	case s.a.GetSetAside() && s.isMember():
		return "left_group"
	case s.a.GetSetAside():
		return "replaced"
	case s.reverting():
		return "revert"
	case s.mustBeMended():
		return "damaged"
	case s.pruned:
		return inventory.ReasonPruned
	case s.f.marks.Role != inventory.RoleReplica || s.f.marks.Epoch > 0 && s.writtenEpoch(s.f.marks) == s.f.marks.Epoch-1:
		return "failover"
	case strings.HasPrefix(s.f.versions.Newest().Name, naming.DivergentPrefix):
		return "modified"
	}
	return "forked"
}

// succeed gives the replica's new dataset the children and the local properties of the one that it replaces.
func (w *Worker) succeed(ctx context.Context, aside string) error {
	if err := w.home().Succeed(ctx, aside); err != nil {
		return fmt.Errorf("take children back: %w", err)
	}
	if err := w.home().CarryProperties(ctx, aside); err != nil {
		w.log.Warn("some properties stay on the divergent copy: set them by hand", "from", aside, "dataset", w.l.dataset(), "err", err)
	}
	return ctx.Err()
}

// putAside moves the diverged dataset, with all its snapshots, below .divergent. Its tarn:op mark
// already names the snapshot from which rebase recreates the replica.
func (w *Worker) putAside(ctx context.Context) error {
	e, f := w.cfg.Engine, &w.s.f
	if err := w.checkNoMembersBelow(ctx); err != nil {
		return err
	}
	if err := w.checkSuccessor(ctx); err != nil {
		return fmt.Errorf("the dataset stays, since it could get no successor: %w", err)
	}
	if f.ds.ResumeToken != "" {
		if err := w.abort(ctx, f.ds, "diverged"); err != nil {
			return fmt.Errorf("abort half a receive: %w", err)
		}
	}
	if n := f.versions.Newest(); n.GUID != 0 {
		if err := e.Hold(ctx, naming.HoldDivergent, n.FullName()); err != nil {
			return fmt.Errorf("hold diverged snapshot: %w", err)
		}
	}
	if err := datasethome.CreateParent(ctx, w.cfg.Engine, w.l.divergents()); err != nil {
		return fmt.Errorf("make room aside: %w", err)
	}
	name, err := w.unusedAside(ctx)
	if err != nil {
		return err
	}
	reason := w.whyAside(ctx)
	if err := e.Set(ctx, f.ds.Name, map[string]string{naming.MarkFormer: f.ds.Name, naming.MarkReason: reason}); err != nil {
		return err
	}
	if err := w.home().PutAside(ctx, name); err != nil {
		return err
	}
	if w.s.mustBeMended() {
		w.s.asideDamage = w.s.damage
	}
	w.s.diverged, w.s.heldLast, w.s.pathTried, w.s.tail = nil, 0, false, tail{}
	w.s.baselessSince = time.Time{}
	w.mu.Lock()
	w.view.clock.reset()
	w.mu.Unlock()
	w.log.Warn("diverged data put aside", "dataset", name, "epoch", w.s.writtenEpoch(f.marks))
	if !w.s.reverting() && !w.s.a.GetSetAside() && !w.s.mustBeMended() && reason != inventory.ReasonPlaceholder { // these are intentional, so they do not count as divergence
		w.cfg.Hooks.Diverged(w.cfg.ShareID)
	}
	return nil
}

// writtenEpoch returns the epoch in which a dataset's data was written: the last one that this replica
// owned. The epoch mark is not enough, because it may have been raised to the new owner's epoch before
// the divergence was found.
func (s *state) writtenEpoch(m inventory.Marks) uint64 {
	epoch := uint64(0)
	for _, e := range s.a.GetLineage() {
		if e.GetOwnerReplicaId() == s.a.GetReplicaId() && e.GetEpoch() <= m.Epoch {
			epoch = max(epoch, e.GetEpoch())
		}
	}
	if epoch == 0 {
		return m.Epoch // this replica was never the owner
	}
	return epoch
}

func (w *Worker) unusedAside(ctx context.Context) (string, error) {
	for n := 0; ; n++ {
		name := w.l.aside(w.s.writtenEpoch(w.s.f.marks), n)
		d, err := w.dataset(ctx, name)
		if err != nil || d == nil {
			return name, err
		}
	}
}

// rebase recreates the replica's dataset as a clone of the common snapshot of the dataset that was put
// aside. No data is copied.
func (w *Worker) rebase(ctx context.Context) error {
	moved := w.s.f.moved.Name
	versions, err := w.cfg.Engine.Versions(ctx, moved)
	if err != nil {
		return fmt.Errorf("list data put aside: %w", err)
	}
	v, ok := zfs.History(versions).Find(w.s.f.common())
	if !ok || w.s.f.moved.Volume {
		// The common snapshot is gone, or its clone would have a device until ZFS has set its properties. Record that
		// there is none, which leads to a full pull.
		return w.cfg.Engine.Set(ctx, moved, map[string]string{naming.MarkOp: inventory.RebasePrefix + "0"})
	}
	if err := w.restoreParents(ctx); err != nil {
		return err
	}
	w.seek = true // its parent may take the clone along
	return w.withSuccessorProps(ctx, *w.s.f.moved, func(props map[string]string) error {
		return w.cfg.Engine.Clone(ctx, v.FullName(), w.l.dataset(), props)
	})
}

// checkSuccessor asks the helper, before the dataset is put aside, whether it will allow the clone of rebase.
func (w *Worker) checkSuccessor(ctx context.Context) error {
	common, _ := w.s.f.marks.Rebase()
	v, cloned := w.s.f.versions.Find(common)
	if !cloned || w.s.f.ds.Volume || w.s.a.GetSetAside() || w.cfg.CheckClone == nil {
		return nil
	}
	return w.withSuccessorProps(ctx, *w.s.f.ds, func(props map[string]string) error {
		return w.cfg.CheckClone(ctx, v.FullName(), w.l.dataset(), props)
	})
}

// withSuccessorProps calls clone with the properties of the dataset that replaces former.
func (w *Worker) withSuccessorProps(ctx context.Context, former zfs.Dataset, clone func(props map[string]string) error) error {
	m := w.newMarks(inventory.RoleReplica)
	m.Epoch = max(m.Epoch, inventory.MarksOf(former).Epoch)
	props := restingProps(m)
	maps.Copy(props, w.home().NewProperties())
	if err := w.keepMountProps(ctx, former.Name, props); err != nil {
		return err
	}
	// Copy the marks that still apply: the peers' holds move with the snapshots, the clone shares the
	// blocks that the stream flags describe, and an adopted dataset must keep its path and the record
	// for giving it back.
	for _, mark := range []string{
		naming.MarkPeers, naming.MarkFlags, naming.MarkFrom, naming.MarkWas, naming.MarkReceived, naming.MarkEarlier, naming.MarkIgnoreWas,
		naming.MarkStays, naming.MarkTaken, naming.MarkBlocks, naming.MarkCompared, naming.MarkSettings,
	} {
		if value := former.Local(mark); value != "" {
			props[mark] = value
		}
	}
	if quotas := w.s.shareQuotas(former); len(quotas) > 0 {
		props[properties.QuotaMark] = quotas.String()
	}
	return w.withLocalProps(ctx, former.Name, props, clone)
}

// keepMountProps changes props, those of the successor of a dataset in place, so that it has its own mountpoint. An
// active replica also keeps setuid and devices, as at its adoption.
func (w *Worker) keepMountProps(ctx context.Context, moved string, props map[string]string) error {
	if !w.s.inPlace() || w.cfg.Lacks.MountProperties {
		return nil
	}
	own, err := w.cfg.Engine.Get(ctx, moved, zfs.PropMountpoint, zfs.PropSetuid, zfs.PropDevices)
	for name, p := range own {
		if name == zfs.PropMountpoint && (w.s.a.GetPath() != "" || w.s.kind() != "") || name != zfs.PropMountpoint && (w.cfg.Unprivileged || w.s.following()) {
			continue
		}
		if delete(props, name); p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived {
			props[name] = p.Value
		}
	}
	return err
}

// finishAside marks the dataset that was put aside as a divergent copy, which is kept until an
// operator purges it.
func (w *Worker) finishAside(ctx context.Context) error {
	if w.s.f.ds != nil && w.s.f.carrier == "" && !w.s.unclaimed() {
		if err := w.succeed(ctx, w.s.f.moved.Name); err != nil {
			return err
		}
	}
	if err := w.liftQuotas(ctx, *w.s.f.moved, properties.InForce(*w.s.f.moved)); err != nil {
		return err
	}
	if moved := *w.s.f.moved; !moved.Volume && (moved.Local(naming.MarkWas) != "" || w.s.inPlace()) { // mounted at the adopted path, it would hide the replica
		if err := zfs.Ignore(w.cfg.Engine.Inherit(ctx, moved.Name, zfs.PropMountpoint), zfs.ErrUnsupported); err != nil {
			return fmt.Errorf("give up the replica's path: %w", err)
		}
	}
	return w.cfg.Engine.Set(ctx, w.s.f.moved.Name, datasethome.Fit(map[string]string{
		naming.MarkRole: inventory.RoleDivergent, naming.MarkOp: inventory.NoOp, naming.MarkSince: time.Now().UTC().Format(time.RFC3339), naming.MarkBase: w.s.f.common().String(),
		naming.MarkEpoch: strconv.FormatUint(w.s.writtenEpoch(inventory.MarksOf(*w.s.f.moved)), 10),
		zfs.PropReadOnly: on, zfs.PropCanMount: noauto,
	}, *w.s.f.moved))
}
