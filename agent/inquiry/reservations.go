package inquiry

import (
	"context"
	"fmt"
	"slices"

	"tarn/agent/treediff"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// addReservations adds the reservations of a future share's datasets to found.
func (e *Examiner) addReservations(ctx context.Context, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) (err error) {
	c := treediff.Candidates{Members: []string{q.GetDataset()}}
	if q.GetTree() != nil {
		c, err = e.TreeCandidates(ctx, q.GetDataset(), found.GetContainer(), q)
	} else {
		c.Datasets, err = e.Storage.Datasets(ctx, q.GetDataset())
	}
	if err != nil {
		return fmt.Errorf("look for reservations: %w", err)
	}
	copied := slices.Sorted(slices.Values(slices.Concat(c.Members, c.Waiting)))
	members := slices.DeleteFunc(slices.Clone(c.Datasets), func(d zfs.Dataset) bool {
		_, is := slices.BinarySearch(copied, d.Name)
		return !is
	})
	found.ReservedBytes, found.SnapshotNeed = reservedBytes(q.GetDataset(), members), snapshotNeed(members)
	return nil
}

// reservedBytes returns the part of the space used by root that its members only reserve.
func reservedBytes(root string, members []zfs.Dataset) (sum int64) {
	for _, d := range members {
		if sum += d.UnusedRefReservation; d.Name != root {
			sum += max(0, d.Reservation-d.Used)
		}
	}
	return sum
}

// snapshotNeed returns the free space that the next snapshots of some datasets need, or nil for none.
func snapshotNeed(members []zfs.Dataset) *tarnv1.SnapshotNeed {
	need, most := &tarnv1.SnapshotNeed{}, int64(0)
	for _, d := range members {
		if need.Bytes += d.SnapshotNeeds(); d.SnapshotNeeds() > most {
			need.Dataset, most = d.Name, d.SnapshotNeeds()
		}
	}
	if most == 0 {
		return nil
	}
	return need
}
