package replicate

import (
	"context"
	"errors"
	"slices"

	"tarn/agent/datasethome"
	"tarn/internal/display"
	"tarn/zfs"
)

// This file repairs the properties that a dataset needs to be mounted. That is done on secondaries
// too, so that a changed property is not first discovered during a failover.

// formerPath returns the dataset's mountpoint from before its adoption, or the granted one of a replica in
// place. It returns "" if there is none.
func (s *state) formerPath() string {
	if s.inPlace() {
		return s.place.path
	}
	before, err := datasethome.OriginalOf(*s.f.ds)
	if err != nil {
		return ""
	}
	return before.Path
}

// misplaced reports whether an unmounted dataset has no mountpoint, or a different one than before its
// adoption. A path that the engine rejected is not tried again in this episode.
func (s *state) misplaced() bool {
	d := s.f.ds
	if d == nil || d.Mounted || d.Mountpoint == "" || s.kind() != "" {
		return d != nil && !d.Mounted && s.kind() == ""
	}
	// The copy of a member gets its path at its promotion, so that it can go on inheriting it through renames.
	want := s.formerPath()
	if s.isMemberCopy() {
		want = ""
	}
	return !s.pathTried && want != "" && want != d.Mountpoint
}

// keepPath gives an adopted dataset its former mountpoint, so that clients find the data at the same
// path. A dataset without any mountpoint gets a default one.
func (w *Worker) keepPath(ctx context.Context) error {
	e, name := w.cfg.Engine, w.l.dataset()
	if want := w.s.formerPath(); want != "" {
		err := e.Set(ctx, name, map[string]string{zfs.PropMountpoint: want})
		unsupported := errors.Is(err, zfs.ErrUnsupported) // the dataset then keeps the path derived from its name
		w.s.pathTried = err == nil || unsupported
		if !unsupported || w.s.f.ds.Mountpoint != "" {
			return zfs.Ignore(err, zfs.ErrUnsupported)
		}
	}
	if err := e.Inherit(ctx, name, zfs.PropMountpoint); err != nil {
		return err
	}
	d, err := e.Dataset(ctx, name)
	if err != nil || d.Mountpoint != "" {
		return err
	}
	// There is no mountpoint to inherit: many pools are created with mountpoint=none.
	return e.Set(ctx, name, map[string]string{zfs.PropMountpoint: "/" + name})
}

// mountBlocked reports whether a property would make a mount fail, or would let ZFS mount the dataset by
// itself: with canmount=on, a booting host mounts it before the agent has a lease.
func (s *state) mountBlocked() bool {
	does := s.f.ds.CanMount
	return does == on || does == off || len(s.f.ds.Bars) > 0
}

func (w *Worker) unblockMount(ctx context.Context) error {
	props := map[string]string{zfs.PropCanMount: noauto}
	for _, name := range w.s.f.ds.Bars {
		props[name] = map[string]string{zfs.PropOverlay: on, zfs.PropZoned: off}[name]
	}
	w.log.Warn("somebody has changed what keeps the dataset from being mounted: it is put right", "dataset", w.l.dataset(), "set", props)
	return w.cfg.Engine.Set(ctx, w.l.dataset(), props)
}

// remount is the progress of replacing a mount that stays read-only. That is tried once, so that clients see no endless
// series of unmounts.
type remount int

const (
	remountNone remount = iota
	remountDue
	remountTried
)

// remountAfter is the number of attempts to make a mount writable after which it is replaced.
const remountAfter = 3

// mustRemount reports whether the mount has to go, so that a writable one can take its place.
func (s *state) mustRemount() bool {
	return s.remount == remountDue && s.lease && s.mounted() && s.f.ds.ReadOnly
}

// noteWritableMount ends a remount, also if another program has made the mount writable.
func (s *state) noteWritableMount() {
	if s.mounted() && !s.f.ds.ReadOnly {
		s.remount = remountNone
	}
}

// checkMountWritable follows a change to readonly=off. zfs set can succeed without its remount, and zfs get then shows
// the option of the mount. A mount in the wrong place is replaced anyway.
func (w *Worker) checkMountWritable(ctx context.Context) error {
	ds := w.s.f.ds
	if !ds.Mounted || w.s.f.astray || w.s.misplaced() {
		return nil
	}
	now, err := w.cfg.Engine.Dataset(ctx, ds.Name)
	if ds.ReadOnly = err != nil || now.ReadOnly; err != nil || !now.ReadOnly {
		return err
	}
	if f := w.failures[doWritable]; f != nil && f.count+1 >= remountAfter && w.s.remount == remountNone && w.mountedAlone(ctx) {
		w.log.Warn("the mount stays read-only, and is replaced", "dataset", ds.Name)
		w.s.remount = remountDue
	}
	return &zfs.Error{
		Op: "remount", Object: ds.Name, Class: zfs.ErrBusy, Text: "its mount is still read-only",
		Next: "run `mount -o remount,rw " + display.ShellWord(ds.Mountpoint) + "` on its host",
	}
}

// mountedAlone reports whether no dataset below this one is mounted. An unmount would stop those, although they are well.
func (w *Worker) mountedAlone(ctx context.Context) bool {
	name := w.s.f.ds.Name
	all, err := w.cfg.Engine.Datasets(ctx, name)
	return err == nil && !slices.ContainsFunc(all, func(d zfs.Dataset) bool { return d.Mounted && d.Name != name })
}
