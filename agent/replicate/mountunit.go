package replicate

import (
	"cmp"
	"context"

	"tarn/zfs"
)

// Where /etc/zfs/zfs-list.cache exists, zfs-mount-generator(8) makes a mount unit even for a dataset with
// canmount=noauto, and any unit that needs the path mounts it at boot, without a lease. zfs.PropSystemdIgnore
// prevents the unit. Replicas below the base dataset inherit that property; those in place need their own.

// hasMountUnit reports whether a replica in place lacks the property.
func (s *state) hasMountUnit() bool {
	return s.inPlace() && s.f.ds != nil && !s.unclaimed() && local(*s.f.ds, zfs.PropSystemdIgnore) != on
}

func (w *Worker) dropMountUnit(ctx context.Context) error {
	d := *w.s.f.ds
	was := cmp.Or(local(d, markIgnoreWas), local(d, zfs.PropSystemdIgnore), none)
	return w.cfg.Engine.Set(ctx, d.Name, map[string]string{markIgnoreWas: was, zfs.PropSystemdIgnore: on})
}

// restoreMountUnit undoes dropMountUnit.
func (w *Worker) restoreMountUnit(ctx context.Context, d zfs.Dataset) error {
	switch local(d, markIgnoreWas) {
	case "":
		return nil
	case off:
		return w.cfg.Engine.Set(ctx, d.Name, map[string]string{zfs.PropSystemdIgnore: off})
	}
	return w.cfg.Engine.Inherit(ctx, d.Name, zfs.PropSystemdIgnore)
}
