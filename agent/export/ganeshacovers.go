package export

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"tarn/internal/loop"
	"tarn/internal/mounts"
)

// leavingFor is how long a dataset gets no cover after Remove. A cover would keep it from being unmounted.
const leavingFor = 30 * time.Second

// Cover ends the access to a mountpoint that stays mounted. Unlike after Remove, the clients of an export around it
// cannot enter it at any moment.
func (g *Ganesha) Cover(ctx context.Context, mountpoint string) error {
	if err := g.cover(ctx, mountpoint); err != nil {
		return fmt.Errorf("close %s: %w", mountpoint, err)
	}
	return nil
}

func (g *Ganesha) cover(ctx context.Context, mountpoint string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.leaving, mountpoint)
	exports := g.treeOf(mountpoint)
	if e, ok := g.table.at(mountpoint); ok { // it keeps its identity, so that it is only updated
		e.Clients, e.Cover = []Client{}, true
		exports[mountpoint] = e
	}
	wanted, err := g.wanted(exports)
	if err != nil {
		return err
	}
	if _, covered := wanted[mountpoint]; !covered {
		defer delete(g.leaving, mountpoint)
		return g.remove(ctx, mountpoint)
	}
	return g.rearrange(ctx, wanted, relatedTo(mountpoint))
}

// keepCovers follows the mounts until ctx ends.
func (g *Ganesha) keepCovers(ctx context.Context) {
	var seen uint64
	settled, said := false, false
	for range loop.Ticks(ctx, ganeshaPoll) {
		now := mounts.Changes()
		if expired := g.expireLeaving(); settled && now == seen && !expired {
			continue
		}
		err := g.renewCovers(ctx)
		if seen, settled = now, err == nil; settled {
			said = false
			continue
		}
		if !said && ctx.Err() == nil {
			g.config.Logger.Warn("clients may reach a dataset that is mounted inside a share; this is tried again", "err", err)
		}
		said = true
		_ = loop.Sleep(ctx, ganeshaPause) // the loop ends with ctx
	}
}

// expireLeaving reports whether the time of a leaving dataset has run out.
func (g *Ganesha) expireLeaving() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := len(g.leaving)
	maps.DeleteFunc(g.leaving, func(_ string, since time.Time) bool { return time.Since(since) > leavingFor })
	return len(g.leaving) < before
}

func (g *Ganesha) renewCovers(ctx context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	have := g.inForce("/")
	wanted, err := g.wanted(have)
	if err != nil {
		return err
	}
	return g.rearrange(ctx, wanted, func(dir string) bool {
		return have[dir].Cover != wanted[dir].Cover || have[dir].Passage != wanted[dir].Passage || have[dir].Mountpoint == ""
	})
}

// inForce returns the recorded exports at and below a directory, without those that were severed.
func (g *Ganesha) inForce(top string) arrangement {
	all := arrangement{}
	for _, r := range g.table.rows {
		if isWithin(r.Mountpoint, top) && g.where.hasFile(r.Mountpoint) {
			all[r.Mountpoint] = r.Export
		}
	}
	return all
}

// treeOf returns the exports in force that bear on a mountpoint: the outermost one around it, and those inside that.
func (g *Ganesha) treeOf(mountpoint string) arrangement {
	for dir := mountpoint; len(dir) > 1; dir = path.Dir(dir) {
		if _, known := g.table.at(dir); known {
			mountpoint = dir
		}
	}
	return g.inForce(mountpoint)
}

func isWithin(dir, top string) bool {
	rest, ok := strings.CutPrefix(dir, strings.TrimSuffix(top, "/"))
	return ok && (rest == "" || rest[0] == '/')
}

// wanted arranges exports for the present mounts.
func (g *Ganesha) wanted(exports arrangement) (arrangement, error) {
	table, err := mounts.Current()
	if err != nil {
		return nil, err
	}
	wanted := arrange(exports, g.datasets(table), func(dir string) bool {
		_, leaves := g.leaving[dir]
		row, _ := g.table.at(dir)
		severed := row.Mountpoint != "" && !row.Cover && exports[dir].Mountpoint == ""
		return leaves || severed
	})
	maps.DeleteFunc(wanted, func(dir string, e Export) bool {
		if !e.Cover || exports[dir].Cover {
			return false
		}
		_, visible := table.At(dir)
		return !visible
	})
	if g.runner == nil { // that server may start before the mounts, and would end at a passage without its directory
		for dir, e := range wanted {
			e.Passage = false
			wanted[dir] = e
		}
	}
	return wanted, nil
}

// relatedTo selects a mountpoint, and the directories above and below it.
func relatedTo(mountpoint string) func(string) bool {
	return func(dir string) bool { return isWithin(dir, mountpoint) || isWithin(mountpoint, dir) }
}

// rearrange puts the selected covers and passages in force, and then removes the selected covers that are not wanted.
func (g *Ganesha) rearrange(ctx context.Context, wanted arrangement, selected func(dir string) bool) error {
	var errs []error
	for _, dir := range slices.Backward(slices.Sorted(maps.Keys(wanted))) {
		old, _ := g.table.at(dir)
		if e := wanted[dir]; selected(dir) && (e.Cover || e.Passage != old.Passage && !e.isOpen()) {
			errs = append(errs, g.putClosed(ctx, e))
		}
	}
	needless := slices.DeleteFunc(g.needlessCovers(wanted), func(dir string) bool { return !selected(dir) })
	if len(needless) > 0 {
		errs = append(errs, g.withdrawAround(ctx, needless))
	}
	return errors.Join(errs...)
}

func (g *Ganesha) needlessCovers(wanted arrangement) (dirs []string) {
	for _, r := range g.table.rows {
		if _, ok := wanted[r.Mountpoint]; r.Cover && !ok {
			dirs = append(dirs, r.Mountpoint)
		}
	}
	return dirs
}

// putClosed puts an export without clients in force. A new one has no file after a failure, and so is tried again.
func (g *Ganesha) putClosed(ctx context.Context, e Export) error {
	if strings.ContainsAny(e.Mountpoint, `"\`) || strings.ContainsFunc(e.Mountpoint, unicode.IsControl) {
		return fmt.Errorf("NFS-Ganesha cannot keep clients out of the dataset at %q: give that a mountpoint without quotes and backslashes", e.Mountpoint)
	}
	e.Source, _ = mountedAt(e.Mountpoint) // the server refuses a directory that is gone
	isNew := !g.where.hasFile(e.Mountpoint)
	if err := g.put(ctx, e); err != nil {
		if isNew {
			_ = os.Remove(g.where.file(e.Mountpoint)) // there may be none
		}
		return fmt.Errorf("keep clients out of %s: %w", e.Mountpoint, err)
	}
	return nil
}

// whileKnown calls do while Ganesha knows the file systems above an export's directory. It forgets one together with its
// export, and can place a passage only on one that it knows. Meanwhile the directory is exported elsewhere, to nobody.
func (p ganeshaPlace) whileKnown(ctx context.Context, b *bus, e Export, do func() error) error {
	e.Name = "/.tarn"
	file := filepath.Join(p.Dir, "aside.conf")
	if err := os.WriteFile(file, []byte(ganeshaText(e, nil)), 0o600); err != nil {
		return err
	}
	if err := b.add(ctx, file, e.ID); err != nil {
		return err
	}
	return errors.Join(do(), b.remove(context.WithoutCancel(ctx), e.ID))
}
