package replicate

import (
	"cmp"
	"context"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Where /etc/zfs/zfs-list.cache exists, zfs-mount-generator(8) makes a mount unit even for a dataset with
// canmount=noauto, and any unit that needs the path mounts it at boot, without a lease. zfs.PropSystemdIgnore
// prevents the unit. Replicas below the base dataset inherit that property; those in place need their own.

// hasMountUnit reports whether a replica in place lacks the property.
func (s *state) hasMountUnit() bool {
	return s.inPlace() && s.f.ds != nil && !s.unclaimed() && s.f.ds.Local(zfs.PropSystemdIgnore) != on
}

func (w *Worker) dropMountUnit(ctx context.Context) error {
	d := *w.s.f.ds
	was := cmp.Or(d.Local(naming.MarkIgnoreWas), d.Local(zfs.PropSystemdIgnore), none)
	return w.cfg.Engine.Set(ctx, d.Name, map[string]string{naming.MarkIgnoreWas: was, zfs.PropSystemdIgnore: on})
}
