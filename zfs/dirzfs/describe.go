package dirzfs

import (
	"context"
	"errors"

	"tarn/zfs"
)

// Dataset returns the current state of one filesystem. It walks the files to measure Written.
func (h *Host) Dataset(ctx context.Context, name string) (d zfs.Dataset, err error) {
	defer h.meter.Time(&ctx, "get", &err)()
	err = h.onPool(ctx, "get", name, func(p *pool) error {
		d, err = p.describe(ctx, name, p.written)
		return err
	})
	return d, err
}

// Datasets returns root and all filesystems below it, sorted by name. If a filesystem's files cannot
// be read, or cannot be updated for lack of space, its Written is -1 and the listing continues.
// Dataset returns the error.
func (h *Host) Datasets(ctx context.Context, root string) (list []zfs.Dataset, err error) {
	defer h.meter.Time(&ctx, "list", &err)()
	err = h.onPool(ctx, "list", root, func(p *pool) error {
		var all []*datasetRec
		if err := p.view(func(m meta) (err error) { all, err = m.below(root); return err }); err != nil {
			return err
		}
		for _, ds := range all {
			d, err := p.describe(ctx, ds.Name, p.written)
			if err != nil && !errors.Is(err, zfs.ErrNotExist) && errors.Join(ctx.Err(), p.closing.Err()) == nil {
				p.log.Debug("files not measured", "dataset", ds.Name, "err", err) // Dataset reports this error
				d, err = p.describe(ctx, ds.Name, func(context.Context, *datasetRec) (int64, error) { return -1, nil })
			}
			if errors.Is(err, zfs.ErrNotExist) {
				continue // destroyed since it was listed
			}
			if err != nil {
				return fail("list", ds.Name, err)
			}
			list = append(list, d)
		}
		return nil
	})
	return list, err
}

// describe returns the state of a dataset. It holds the dataset's lock while measure computes Written.
func (p *pool) describe(ctx context.Context, name string, measure func(context.Context, *datasetRec) (int64, error)) (d zfs.Dataset, err error) {
	list, unlock, err := p.lock(ctx, named(name))
	defer unlock()
	if err != nil {
		return d, err
	}
	written, err := measure(ctx, list[0])
	if err != nil {
		return d, err
	}
	_, free, err := p.room()
	if err != nil {
		return d, err
	}
	err = p.view(func(m meta) error { d, err = m.describe(list[0], written, free); return err })
	return d, err
}

func (m meta) describe(ds *datasetRec, written, free int64) (zfs.Dataset, error) {
	own := max(0, written)
	out := zfs.Dataset{
		Name: ds.Name, GUID: ds.GUID, CreateTXG: ds.TXG, Mounted: m.p.isMounted(ds), Written: written,
		Quota: parseQuota(ds.Props[zfs.PropQuota]), RefQuota: parseQuota(ds.Props[zfs.PropRefQuota]),
	}
	below, err := m.usedBelow(ds.Name)
	if err != nil {
		return out, err
	}
	room, err := m.quotaRoom(ds)
	if err != nil {
		return out, err
	}
	base, err := m.base(ds)
	if err != nil {
		return out, err
	}
	out.Used, out.Referenced, out.Available = below+own, base.Referenced+own, min(free, room-own)
	if base.Dataset == ds.GUID {
		out.Newest = base.Name
	}
	out.SnapshotsUsed = max(0, below-base.Referenced) // an estimate: the snapshots' bytes beyond the newest one's
	if out.RefQuota > 0 {
		out.Available = min(out.Available, out.RefQuota-out.Referenced)
	}
	out.Available = max(0, out.Available)
	props, err := m.properties(ds)
	if err != nil {
		return out, err
	}
	out.User = map[string]zfs.Property{}
	for name, p := range props {
		if zfs.IsUserProperty(name) {
			out.User[name] = p
		}
	}
	out.ReadOnly, out.CanMount = props[zfs.PropReadOnly].Value == "on", props[zfs.PropCanMount].Value
	if at := props[zfs.PropMountpoint].Value; at != "none" {
		out.Mountpoint = at
	}
	return out, m.describeLinks(ds, &out)
}

func (m meta) describeLinks(ds *datasetRec, out *zfs.Dataset) error {
	if ds.Origin != 0 {
		s, err := m.origin(ds.Origin)
		if err != nil {
			return err
		}
		d, err := m.byGUID(s.Dataset)
		if err != nil {
			return err
		}
		out.Origin = d.Name + "@" + s.Name
	}
	part, err := m.partial(ds.GUID)
	if err != nil || part == nil {
		return err
	}
	out.ResumeToken, err = part.token()
	return err
}

// Written returns, for each snapshot of a dataset, the bytes that it added to the previous snapshot.
func (h *Host) Written(ctx context.Context, dataset string) (out map[zfs.GUID]int64, err error) {
	err = h.read(ctx, "list", dataset, func(m meta, ds *datasetRec) error {
		list, err := m.snapshots(ds.GUID)
		out = make(map[zfs.GUID]int64, len(list))
		for _, s := range list {
			out[s.GUID] = s.Written
		}
		return err
	})
	return out, err
}

// Compare reports whether two snapshots of a dataset differ. Access times are not stored, so every
// difference counts as zfs.ChangeData.
func (h *Host) Compare(ctx context.Context, previous, next zfs.Version) (change zfs.Change, err error) {
	err = h.read(ctx, "get", next.Dataset, func(m meta, ds *datasetRec) error {
		a, err := m.snapshot(ds, previous.Name)
		if err != nil {
			return err
		}
		b, err := m.snapshot(ds, next.Name)
		if err != nil || a.Root != b.Root {
			change = zfs.ChangeData
		}
		return err
	})
	return change, err
}
