package datasethome

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// Untie destroys a bookmark of tarn's, or releases tarn's holds on a snapshot. Other holds stay. An engine that cannot
// list holds gets the tags of the replica, of the peers, and of those in the dataset's marks.
func Untie(ctx context.Context, e Engine, v zfs.Version, replica string, peers ...string) error {
	if naming.CursorOwner(v) != "" {
		return zfs.Ignore(e.DestroyBookmark(ctx, v.FullName()), zfs.ErrNotExist)
	}
	own, _, err := HoldTags(ctx, e, v, replica, peers...)
	for i := 0; i < len(own) && err == nil; i++ {
		err = zfs.Ignore(e.Release(ctx, own[i], v.FullName()), zfs.ErrNotExist)
	}
	return err
}

// HoldTags returns the tags of tarn's holds on a snapshot, and those of others. If the engine cannot list holds, own has
// every tag that tarn may have used.
func HoldTags(ctx context.Context, e Engine, v zfs.Version, replica string, peers ...string) (own, foreign []string, _ error) {
	if v.UserRefs == 0 {
		return nil, nil, nil
	}
	holds, err := e.Holds(ctx, v.FullName())
	if errors.Is(err, zfs.ErrUnsupported) {
		var d zfs.Dataset
		d, err = e.Dataset(ctx, v.Dataset)
		own = []string{naming.HoldLast + replica, naming.HoldDivergent}
		for _, id := range slices.Compact(slices.Sorted(slices.Values(append(inventory.NotedPeers(d), peers...)))) {
			own = append(own, naming.HoldStep+id, naming.HoldLast+id)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("list holds: %w", err)
	}
	for _, h := range holds {
		if naming.HoldOwner(h.Tag) != "" || h.Tag == naming.HoldDivergent {
			own = append(own, h.Tag)
		} else {
			foreign = append(foreign, h.Tag)
		}
	}
	return own, foreign, nil
}
