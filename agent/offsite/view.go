package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/internal/asof"
	"tarn/internal/mounts"
	"tarn/zfs"
)

const (
	// viewInfix follows the base dataset's name in the name of a mounted clone, which the agent does not see.
	viewInfix = "-view-"
	// BesideSuffix follows a mount's directory in the name of the one for the members that have no place in it.
	BesideSuffix = ".members"
)

// View is a state that is mounted, or is to be.
type View struct {
	Copy
	State zfs.Version
	Dir   string
	// Member is the name that its dataset had below the one that is asked for.
	Member string
}

// Members returns the states of the datasets that were below that of top at the time of q, parents first. It also returns
// the names of those that were there, and have no such state.
func Members(all []Copy, top Copy, q asof.Query) (views []View, missing []string) {
	if top.Group() == "" {
		return nil, nil
	}
	all = slices.DeleteFunc(slices.Clone(all), func(c Copy) bool {
		return c.Group() != top.Group() || c.Pool() != top.Pool() || c.Divergent && !q.At.Before(top.Moment) && !top.Divergent
	})
	var copies []asof.Copy
	var journal asof.Journal
	for _, c := range all {
		copies = append(copies, asof.Copy{ID: asof.ID(c.ShareID), Name: path.Join("/", c.Label.GetMemberName()), States: naming.States(c.States, ""), Left: c.Left})
		journal = append(journal, c.journal()...)
	}
	q.ID, q.Name = asof.ID(top.ShareID), path.Join("/", top.Label.GetMemberName())
	for _, row := range asof.Rows(copies, journal, q) {
		switch name := strings.TrimPrefix(strings.TrimPrefix(row.Name, q.Name), "/"); {
		case row.ID == q.ID || !asof.Within(row.Name, q.Name):
		case row.Outcome.Missing():
			missing = append(missing, name)
		case row.Outcome == asof.Found:
			views = append(views, View{Copy: all[row.Copy], State: all[row.Copy].States[row.State], Member: name})
		}
	}
	return views, missing
}

// PlaceOf returns the directory for a member of a tree that is mounted at dir. The states above it are read-only, so the
// member goes beside the tree if those lack its directory, or have a symbolic link there.
func PlaceOf(dir, member string) (string, error) {
	at := dir
	for part := range strings.SplitSeq(member, "/") {
		at = filepath.Join(at, part)
		info, err := os.Lstat(at)
		if errors.Is(err, fs.ErrNotExist) && os.Mkdir(at, 0o755) == nil {
			continue
		}
		if err != nil || !info.IsDir() {
			at = filepath.Join(dir+BesideSuffix, strings.ReplaceAll(member, "/", "%"))
			return at, os.MkdirAll(at, 0o700)
		}
	}
	return at, nil
}

// Mount mounts a state read-only. The kernel's ZFS mounts the snapshot itself, which needs no space and has the
// properties of its dataset. Other engines need a clone.
func (l Local) Mount(ctx context.Context, v View) error {
	if err := os.MkdirAll(v.Dir, 0o755); err != nil {
		return err
	}
	if syscall.Mount(v.State.FullName(), v.Dir, "zfs", syscall.MS_RDONLY|syscall.MS_NOSUID|syscall.MS_NODEV, "") == nil {
		return nil
	}
	own, err := l.Engine.AllProperties(ctx, v.Name, false)
	if err != nil {
		return err
	}
	props := properties.Local(own[v.Name])
	maps.Copy(props, map[string]string{zfs.PropMountpoint: v.Dir, zfs.PropReadOnly: "on", zfs.PropSetuid: "off", zfs.PropDevices: "off", zfs.PropCanMount: "noauto", "sharenfs": "off"})
	i := slices.IndexFunc(l.Roots, func(root string) bool { return strings.HasPrefix(v.Name, root+"/") })
	name := fmt.Sprintf("%s%s%s-%08x", l.Roots[i], viewInfix, v.State.GUID, crc32.ChecksumIEEE([]byte(v.Dir)))
	if err := l.Engine.Clone(ctx, v.State.FullName(), name, props); err != nil && !errors.Is(err, zfs.ErrExists) { // it exists after a boot
		return err
	}
	return l.Engine.Mount(ctx, name)
}

// Unmount removes the states that are mounted at dir, below it and beside it. The error is zfs.ErrNotExist if there is none.
func (l Local) Unmount(ctx context.Context, dir string) error {
	steps, err := l.unmounts(ctx)
	maps.DeleteFunc(steps, func(at string, _ func() error) bool {
		return !strings.HasPrefix(at+"/", dir+"/") && !strings.HasPrefix(at, dir+BesideSuffix+"/")
	})
	if err == nil && len(steps) == 0 {
		return fmt.Errorf("no state is mounted at %s: %w", dir, zfs.ErrNotExist)
	}
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(steps))) {
		if err = cmp.Or(err, steps[at]()); err != nil {
			return fmt.Errorf("unmount %s: %w", at, err)
		}
		for ; len(at) > len(dir) && os.Remove(at) == nil; at = filepath.Dir(at) { // the empty directories of PlaceOf
		}
	}
	return err
}

// unmounts returns the function that removes each mounted state, by its directory.
func (l Local) unmounts(ctx context.Context) (map[string]func() error, error) {
	table, err := mounts.Read()
	steps := map[string]func() error{}
	for _, root := range l.Roots {
		for _, m := range table {
			if strings.HasPrefix(m.Source, root+"/") && strings.Contains(m.Source, "@") {
				steps[m.Dir] = func() error { return syscall.Unmount(m.Dir, 0) }
			}
		}
		pool, _, _ := strings.Cut(root, "/")
		list, _ := l.Engine.Datasets(ctx, pool) // the pool may be away
		for _, d := range list {
			if strings.HasPrefix(d.Name, root+viewInfix) {
				steps[d.Mountpoint] = func() error { return cmp.Or(l.Engine.Unmount(ctx, d.Name, false), l.Engine.Destroy(ctx, d.Name)) }
			}
		}
	}
	return steps, err
}
