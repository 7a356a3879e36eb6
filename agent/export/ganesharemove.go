package export

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"
)

// Remove removes the export of a mountpoint, and with it the clients' state there. It is not an error
// if there is no export. Concurrent removals are batched, because each one lists all exports and all
// open files of the server.
func (g *Ganesha) Remove(ctx context.Context, mountpoint string) error {
	r := g.removals.add(mountpoint, false)
	g.mu.Lock()
	defer g.mu.Unlock()
	batch, mountpoints := g.removals.take()
	if len(batch) > 0 {
		err := g.remove(ctx, mountpoints...)
		for _, each := range batch {
			each.done <- err
		}
	}
	err := <-r.done
	if err != nil && !slices.Equal(batch, []*removal{r}) { // another removal in the batch may have caused it
		err = g.remove(ctx, mountpoint)
	}
	if err != nil {
		return fmt.Errorf("remove export %s: %w", mountpoint, err)
	}
	return nil
}

// remove also takes away the covers that would keep the mountpoints from being unmounted.
func (g *Ganesha) remove(ctx context.Context, mountpoints ...string) error {
	exports := g.inForce("/")
	for _, m := range mountpoints {
		g.leaving[m] = time.Now()
		delete(exports, m)
	}
	wanted, _ := g.wanted(exports) // without the table of mounts, no cover stays
	covers := slices.DeleteFunc(g.needlessCovers(wanted), func(dir string) bool { return !liesBelow(dir, mountpoints) })
	// Other exports of a tree may keep a mountpoint open.
	closing := slices.DeleteFunc(slices.Clone(mountpoints), func(m string) bool {
		_, known := g.table.at(m)
		return !known && len(g.below([]string{m})) > 0 || g.staysAround(m, mountpoints)
	})
	err := g.withdrawAround(ctx, slices.Concat(mountpoints, covers))
	if err == nil && g.runner != nil {
		err = g.runner.waitClosed(ctx, closing)
	}
	return err
}

// withdrawAround removes the exports of mountpoints, and keeps the others inside them.
func (g *Ganesha) withdrawAround(ctx context.Context, mountpoints []string) error {
	defer g.restoreBelow(ctx, mountpoints)
	if err := g.where.sever(ctx, mountpoints...); err != nil {
		return err
	}
	return g.table.remove(mountpoints...)
}

// liesBelow reports whether dir is inside one of the mountpoints.
func liesBelow(dir string, mountpoints []string) bool {
	for dir = path.Dir(dir); len(dir) > 1; dir = path.Dir(dir) {
		if slices.Contains(mountpoints, dir) {
			return true
		}
	}
	return false
}

// below returns the recorded exports inside the mountpoints, the outer ones first.
func (g *Ganesha) below(mountpoints []string) (all []Export) {
	for _, e := range g.table.rows {
		if liesBelow(e.Mountpoint, mountpoints) {
			all = append(all, e.Export)
		}
	}
	return all
}

// staysAround reports whether dir is inside a recorded export that is not among the leaving ones.
func (g *Ganesha) staysAround(dir string, leaving []string) bool {
	for dir = path.Dir(dir); len(dir) > 1; dir = path.Dir(dir) {
		if _, known := g.table.at(dir); known && !slices.Contains(leaving, dir) {
			return true
		}
	}
	return false
}

// restoreBelow puts the exports back in force that had to make way for a change of the ones around them.
// Those that were severed have no files, and stay away.
func (g *Ganesha) restoreBelow(ctx context.Context, mountpoints []string) {
	inner := g.below(mountpoints)
	if len(inner) == 0 {
		return
	}
	b, err := dialBus(ctx, g.where.Bus)
	if err != nil {
		return // a server that starts reads the files
	}
	defer b.close()
	for _, e := range inner {
		if !g.where.hasFile(e.Mountpoint) {
			continue
		}
		if _, err = b.show(ctx, e.ID); errors.Is(err, errNoExport) {
			err = b.add(ctx, g.where.file(e.Mountpoint), e.ID)
		}
		if err != nil {
			g.config.Logger.Warn("an export inside another one could not be restored", "mountpoint", e.Mountpoint, "err", err)
		}
	}
}

// sever removes the exports of mountpoints from the server without updating the table. If a private
// Ganesha is not running, deleting the exports' files is enough.
func (p ganeshaPlace) sever(ctx context.Context, mountpoints ...string) error {
	// Delete the files first, so that a restart cannot bring the exports back.
	var errs []error
	for _, m := range mountpoints {
		err := checkMountpoint(m)
		if err == nil {
			err = os.Remove(p.file(m))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if p.Dir != "" && !ganeshaAlive(ganeshaLayout{p.Dir}) {
		return errors.Join(errs...)
	}
	b, err := dialBus(ctx, p.Bus)
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	defer b.close()
	return errors.Join(append(errs, b.removeAll(ctx, mountpoints))...)
}
