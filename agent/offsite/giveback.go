package offsite

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// takenProperties are the properties that Take changes.
func takenProperties(d zfs.Dataset) []string {
	if d.Volume {
		return []string{zfs.PropReadOnly, zfs.PropVolMode}
	}
	return []string{zfs.PropReadOnly, zfs.PropMountpoint, zfs.PropCanMount, zfs.PropShareNFS, zfs.PropShareSMB}
}

// recordOriginal stores the state of a dataset before Take changes it. A repeated Take leaves the record as it is.
func (l Local) recordOriginal(ctx context.Context, d zfs.Dataset) error {
	if d.Local(naming.MarkOffered)+d.Local(naming.MarkOfferedWas) != "" {
		return nil
	}
	all, err := l.Engine.AllProperties(ctx, d.Name, false)
	if err != nil {
		return err
	}
	was := datasethome.Original{Props: map[string]string{}, Mounted: d.Mounted}
	for _, name := range takenProperties(d) {
		if p := all[d.Name][name]; p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived {
			was.Props[name] = p.Value
		}
	}
	return l.Engine.Set(ctx, d.Name, map[string]string{naming.MarkOfferedWas: was.String()})
}

// FormerName returns the name that an offer had.
func FormerName(d zfs.Dataset) string { return d.Local(naming.MarkOffered) }

// OfferedFrom returns the offers that were top or lay below it, parents first. It includes those that have their names again,
// or still, after an interruption.
func (l Local) OfferedFrom(ctx context.Context, top string) ([]zfs.Dataset, error) {
	all, err := l.Offered(ctx)
	inPlace, unlisted := l.Engine.Datasets(ctx, top)
	if err = cmp.Or(err, zfs.Ignore(unlisted, zfs.ErrNotExist)); err != nil {
		return nil, err
	}
	all = append(all, slices.DeleteFunc(inPlace, func(d zfs.Dataset) bool { return FormerName(d) != d.Name })...)
	all = slices.DeleteFunc(all, func(d zfs.Dataset) bool { return !strings.HasPrefix(FormerName(d)+"/", top+"/") })
	slices.SortFunc(all, func(a, b zfs.Dataset) int { return cmp.Compare(FormerName(a), FormerName(b)) })
	return all, nil
}

// OfferedOn is like OfferedFrom for a whole pool, and needs no Roots.
func (l Local) OfferedOn(ctx context.Context, pool string) ([]zfs.Dataset, error) {
	all, err := l.Engine.Datasets(ctx, pool)
	all = slices.DeleteFunc(all, func(d zfs.Dataset) bool {
		isOffered := path.Base(path.Dir(d.Name)) == inventory.OfferedDir && FormerName(d) != ""
		return !isOffered && FormerName(d) != d.Name
	})
	slices.SortFunc(all, func(a, b zfs.Dataset) int { return cmp.Compare(FormerName(a), FormerName(b)) })
	return all, err
}

// GiveBack undoes Take. It can be repeated after an interruption. The offers of 0.9 have no record, and only get their names back.
func (l Local) GiveBack(ctx context.Context, d zfs.Dataset) error {
	name := FormerName(d)
	if d.Name != name {
		// A replica may have continued from the parent.
		err := zfs.Ignore(l.createMissing(ctx, path.Dir(name)), zfs.ErrExists)
		if err == nil {
			err = l.Engine.Rename(ctx, d.Name, name)
		}
		if err != nil {
			return err
		}
	}
	if d.Local(naming.MarkOfferedWas) != "" {
		if err := l.restoreOriginal(ctx, d); err != nil {
			return fmt.Errorf("restore the properties of %s: %w", name, err)
		}
	}
	for _, mark := range []string{naming.MarkTaken, naming.MarkOfferedWas, naming.MarkOffered} {
		if err := l.Engine.Inherit(ctx, name, mark); err != nil {
			return fmt.Errorf("remove property: %w", err)
		}
	}
	return nil
}

func (l Local) createMissing(ctx context.Context, name string) error {
	if !strings.Contains(name, "/") {
		return nil
	}
	return l.Engine.Create(ctx, name, map[string]string{zfs.PropCanMount: "off"}, true)
}

// restoreOriginal restores the recorded state of an offer that has its former name again.
func (l Local) restoreOriginal(ctx context.Context, d zfs.Dataset) error {
	name := FormerName(d)
	was, err := datasethome.ParseOriginal(d.Local(naming.MarkOfferedWas))
	if err != nil {
		return err
	}
	for _, prop := range takenProperties(d) {
		switch value := was.Props[prop]; {
		case prop == zfs.PropCanMount: // it cannot be inherited
			err = l.Engine.Set(ctx, name, map[string]string{prop: cmp.Or(value, "on")})
		case value != "":
			err = l.Engine.Set(ctx, name, map[string]string{prop: value})
		default:
			err = zfs.Ignore(l.Engine.Inherit(ctx, name, prop), zfs.ErrUnsupported)
		}
		if err != nil {
			return err
		}
	}
	if d, err = l.Engine.Dataset(ctx, name); err != nil {
		return err
	}
	if was.Mounted && !d.Mounted && d.Mountpoint != "" {
		return l.Engine.Mount(ctx, name)
	}
	return nil
}
