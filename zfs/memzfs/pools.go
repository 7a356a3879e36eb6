package memzfs

import (
	"context"
	"slices"
	"strings"
	"time"

	"tarn/zfs"
)

// Close does nothing, since the pools outlive their user.
func (h *Host) Close() error { return nil }

// Capabilities returns those of a current OpenZFS, without compression and encryption.
func (h *Host) Capabilities(context.Context) (zfs.Capabilities, error) {
	return zfs.Capabilities{
		Engine: "memzfs", Resume: true, Bookmarks: true, Written: true, MultiSnapshot: true,
		HoldsListed: true, Clones: true, ReceiveProperties: true, LargeBlocks: true,
	}, nil
}

// Pools returns the pools, sorted by name. They are healthy.
func (h *Host) Pools(ctx context.Context) (out []zfs.PoolStatus, err error) {
	err = h.do(ctx, "list pools", "", func() error {
		for name, d := range h.all {
			if !strings.Contains(name, "/") {
				free, _ := h.available(name)
				out = append(out, zfs.PoolStatus{Name: name, GUID: d.guid, Health: "ONLINE", Size: 1 << 40, Free: free})
			}
		}
		return nil
	})
	slices.SortFunc(out, func(a, b zfs.PoolStatus) int { return strings.Compare(a.Name, b.Name) })
	return out, err
}

// Integrity reports a clean scrub at the start of each day.
func (h *Host) Integrity(context.Context, string) (zfs.Integrity, error) {
	return zfs.Integrity{CleanScrub: time.Now().Truncate(24 * time.Hour)}, nil
}

// Damage returns none.
func (h *Host) Damage(context.Context, string) ([]zfs.Damage, error) { return nil, nil }

// Reclaimable returns 0: snapshots take no space.
func (h *Host) Reclaimable(context.Context, string, ...string) (int64, error) { return 0, nil }
