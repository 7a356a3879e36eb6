package export

import (
	"context"
	"errors"
	"slices"
)

// put records an export, and puts it in force.
func (g *Ganesha) put(ctx context.Context, export Export) error {
	b, err := dialBus(ctx, g.where.Bus)
	if err != nil {
		return errors.Join(err, g.outdate(export))
	}
	defer b.close()
	clients, around := ganeshaClients(export, g.config.AnyPort), []string{export.Mountpoint}
	old, _ := g.table.at(export.Mountpoint)
	if old.isUpdatedBy(export) || len(g.below(around)) == 0 {
		return g.load(ctx, b, export, clients)
	}
	// Ganesha would hide the exports that are inside a new one. It admits nobody until they are back.
	err = g.loadAlone(ctx, b, export)
	if g.restoreBelow(ctx, around); err != nil {
		return err
	}
	export, _ = g.table.at(export.Mountpoint)
	return g.where.enforce(ctx, b, export, clients)
}

// loadAlone loads an export without its clients, and takes those inside it out of the server, but not out of the table.
func (g *Ganesha) loadAlone(ctx context.Context, b *bus, export Export) error {
	inner, leaving := g.below([]string{export.Mountpoint}), []string{export.Mountpoint}
	for _, e := range inner {
		leaving = append(leaving, e.Mountpoint)
	}
	if err := b.removeAll(ctx, leaving); err != nil {
		return err
	}
	if i := slices.IndexFunc(inner, Export.isOpen); export.Passage && i >= 0 {
		return g.where.whileKnown(ctx, b, inner[i], func() error { return g.load(ctx, b, export, nil) })
	}
	return g.load(ctx, b, export, nil)
}

// isUpdatedBy reports whether NFS-Ganesha can change e into next. The same directory under another fsid is not the same
// file system.
func (e Export) isUpdatedBy(next Export) bool {
	return e.FSID == next.FSID && e.Passage == next.Passage
}

// load gives an export its ID, and replaces any other export of its mountpoint.
func (g *Ganesha) load(ctx context.Context, b *bus, export Export, clients []ganeshaClient) error {
	if g.addNew(ctx, b, export, clients) {
		return nil
	}
	inUse, err := b.ids(ctx)
	if err != nil {
		return errors.Join(err, g.outdate(export))
	}
	if export.ID, err = g.chooseID(export, inUse); err != nil {
		return err
	}
	old, _ := g.table.at(export.Mountpoint)
	for id, path := range inUse {
		if path == export.Mountpoint && (id != export.ID || old.Passage != export.Passage) {
			if err := b.remove(ctx, id); err != nil {
				return err
			}
		}
	}
	// Record the export first, so that the dead-man knows every export that is in force.
	if err := g.table.put(export); err != nil {
		return err
	}
	return g.where.enforce(ctx, b, export, clients)
}

// addNew is the fast path for an export that is not in the table: it avoids listing all exports, whose
// cost grows with their number. It applies only to a private Ganesha, whose exports match the table.
// If it returns false, the caller must take the slow path.
func (g *Ganesha) addNew(ctx context.Context, b *bus, export Export, clients []ganeshaClient) bool {
	if _, known := g.table.at(export.Mountpoint); known || g.runner == nil {
		return false
	}
	var err error
	if export.ID, err = g.chooseID(export, nil); err != nil {
		return false
	}
	if _, err := b.show(ctx, export.ID); !errors.Is(err, errNoExport) {
		return false
	}
	return g.table.put(export) == nil && g.where.enforce(ctx, b, export, clients) == nil
}
