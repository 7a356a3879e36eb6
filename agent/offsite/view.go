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
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"tarn/agent/properties"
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
}

// Members returns the states that the members of a group had at a time, parents first. root is the copy of the group's share.
func Members(all []Copy, root Copy, at time.Time) []View {
	byName := map[string]View{}
	for _, c := range all {
		name, state := c.Label.GetMemberName(), c.StateAt(at)
		there := c.Left.IsZero() || c.Left.After(at) || !root.Left.IsZero() && !c.Left.Before(root.Left)
		if name != "" && c.Group() == root.ShareID && c.Pool() == root.Pool() && state.GUID != 0 && !c.Volume && there && filepath.IsLocal(name) &&
			(!c.Divergent || at.Before(root.Moment) || root.Divergent) && state.Creation.After(byName[name].State.Creation) {
			byName[name] = View{Copy: c, State: state}
		}
	}
	var views []View
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		views = append(views, byName[name])
	}
	return views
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
