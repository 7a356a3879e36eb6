package retention

import (
	"slices"
	"time"

	"tarn/zfs"
)

// Hold limits the retention of a replica whose source is not trusted.
type Hold struct {
	// From is the oldest snapshot that stays, whatever the policy says. All stay if the dataset lacks it.
	From zfs.GUID
	// Now is the time against which ages are measured, since snapshots may have forged times.
	Now time.Time
}

// first returns the index of the first of snaps that the hold keeps. h may be nil.
func (h *Hold) first(snaps []zfs.Version) int {
	if h == nil {
		return len(snaps)
	}
	return max(0, slices.IndexFunc(snaps, func(v zfs.Version) bool { return v.GUID == h.From }))
}
