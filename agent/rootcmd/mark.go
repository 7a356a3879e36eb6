package rootcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/internal/loop"
	"tarn/zfs"
)

// ErrNotActive is the error of Mark for a name of which this host has no active replica.
var ErrNotActive = errors.New("no active replica on this host")

// Mark snapshots shares, members and trees of one pool at one instant, and returns the snapshots. Each name is that of a
// dataset, or the name or id of a share. It requires root.
func Mark(ctx context.Context, cfg conf.Config, names []string) (snapshots []string, err error) {
	storage, err := hostparts.RootStorage(cfg)
	if err != nil {
		return nil, err
	}
	defer storage.Close() //nolint:errcheck // its commands have ended
	datasets, err := toMark(ctx, cfg, storage, names)
	for _, d := range datasets {
		if d.Volume && err == nil {
			err = zfs.FlushVolume(d.Name)
		}
	}
	if err != nil {
		return nil, err
	}
	if snapshots, err = markOnce(ctx, storage, datasets); errors.Is(err, zfs.ErrExists) && loop.Sleep(ctx, time.Second) == nil { // names have whole seconds
		return markOnce(ctx, storage, datasets)
	}
	return snapshots, err
}

func markOnce(ctx context.Context, storage hostparts.Storage, datasets []zfs.Dataset) (snapshots []string, err error) {
	name := naming.Marked(time.Now())
	for _, d := range datasets {
		snapshots = append(snapshots, d.Name+"@"+name)
	}
	if err = storage.Snapshot(ctx, snapshots...); !errors.Is(err, zfs.ErrUnsupported) {
		return snapshots, err
	}
	for _, snapshot := range snapshots { // zfs-fuse takes one at a time
		if err := storage.Snapshot(ctx, snapshot); err != nil {
			return nil, err
		}
	}
	return snapshots, nil
}

// toMark returns the datasets of the active replicas that the names stand for, sorted.
func toMark(ctx context.Context, cfg conf.Config, storage hostparts.Storage, names []string) ([]zfs.Dataset, error) {
	var active []zfs.Dataset
	for _, p := range cfg.Pools {
		list, _ := storage.Datasets(ctx, p.Name) // a pool that is away has none
		active = append(active, slices.DeleteFunc(list, func(d zfs.Dataset) bool { return inventory.MarksOf(d).Role != inventory.RolePrimary })...)
	}
	chosen, shares := map[string]zfs.Dataset{}, cfg.ShareNames()
	for _, name := range names {
		found, err := named(active, shares, strings.TrimSuffix(name, "/"))
		if err != nil {
			return nil, err
		}
		for _, d := range found {
			chosen[d.Name] = d
		}
	}
	return slices.SortedFunc(maps.Values(chosen), func(a, b zfs.Dataset) int { return strings.Compare(a.Name, b.Name) }), nil
}

// named returns the active datasets at and below a dataset, or else those of a share or of a member and all below it.
func named(active []zfs.Dataset, shares map[string]string, name string) ([]zfs.Dataset, error) {
	those := func(keep func(zfs.Dataset) bool) []zfs.Dataset {
		return slices.DeleteFunc(slices.Clone(active), func(d zfs.Dataset) bool { return !keep(d) })
	}
	if found := those(func(d zfs.Dataset) bool { return asof.Within(d.Name, name) }); len(found) > 0 {
		top := found[0] // a backup may have other shares below it
		return slices.DeleteFunc(found, func(d zfs.Dataset) bool {
			return top.Name == name && d.Name != name && inventory.TreeOf(d) != inventory.TreeOf(top)
		}), nil
	}
	share, member, isMember := strings.Cut(name, "/")
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(shares)), func(id string) bool {
		return shares[id] != share && id != share || strings.HasSuffix(id, conf.RootSuffix)
	})
	if len(ids) > 1 {
		return nil, fmt.Errorf("several shares are named %q: give the dataset or the id", share)
	}
	found := those(func(d zfs.Dataset) bool {
		return len(ids) == 1 && (inventory.MarksOf(d).Share == ids[0] || inventory.TreeOf(d) == ids[0])
	})
	if isMember && len(found) > 0 {
		root := shares[ids[0]+conf.RootSuffix]
		if i := slices.IndexFunc(found, func(d zfs.Dataset) bool { return inventory.MarksOf(d).Share == ids[0] }); root == "" && i >= 0 {
			root = found[i].Name
		}
		found = slices.DeleteFunc(found, func(d zfs.Dataset) bool { return !asof.Within(d.Name, root+"/"+member) })
	}
	if len(found) > 0 {
		return found, nil
	}
	return nil, fmt.Errorf("%s has %w", name, ErrNotActive)
}
