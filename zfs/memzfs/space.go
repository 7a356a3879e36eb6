package memzfs

import "strings"

// SnapshotSize is the space that each snapshot takes in a pool with a limit.
const SnapshotSize = 128 << 20

// Fill leaves a pool room for so many more snapshots. Until Enlarge, a snapshot or a stream beyond that fails.
func (h *Host) Fill(pool string, room int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.limits[pool] = h.snapshotsIn(pool) + room
}

// Enlarge ends the limits of all pools.
func (h *Host) Enlarge() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.limits)
}

func (h *Host) snapshotsIn(pool string) (n int) {
	for name, d := range h.all {
		if within(name, pool) {
			n += len(d.snaps)
		}
	}
	return n
}

// available returns the free space of a dataset's pool, and whether that has a limit.
func (h *Host) available(name string) (bytes int64, limited bool) {
	pool, _, _ := strings.Cut(name, "/")
	limit, limited := h.limits[pool]
	if !limited {
		return 1 << 40, false
	}
	return int64(max(0, limit-h.snapshotsIn(pool))) * SnapshotSize, true
}

func (h *Host) isFull(name string) bool {
	free, _ := h.available(name)
	return free == 0
}
