package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// awaitSnapshot waits until a snapshot is available, and names the replicas that lack it, meanwhile and afterwards.
// It is available without the copies that are behind.
func (a *app) awaitSnapshot(ctx context.Context, flags waitFlags, s *tarnv1.Snapshot) (*tarnv1.Snapshot, error) {
	id, begun := s.GetId(), time.Now()
	err := a.await(ctx, flags, "snapshot "+nameOf(s), func(ctx context.Context) (_ progress, err error) {
		if s, err = a.api.Snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return progress{}, err
		}
		p, err := statusProgress(s.GetStatus())
		if err == nil && !p.done && time.Since(begun) > briefWait {
			if places := a.placesWithout(ctx, s); places != "" {
				p.text += ", not yet on " + places
			}
		}
		return p, err
	})
	if err != nil {
		return nil, err
	}
	if places := a.placesWithout(ctx, s); places != "" && a.isWritable(ctx, s.GetShareId()) {
		fmt.Fprintf(a.stderr, "the snapshot is not on %s; that is normal for a replica that was behind\n", places)
	} else if places != "" {
		fmt.Fprintf(a.stderr, "the snapshot is not yet on %s; a copy gets it when it catches up\n", places)
	}
	return s, nil
}

// placesWithout lists the replicas that lack a snapshot. Only operators see its instances; for other users it lists
// the copies that are not in sync.
func (a *app) placesWithout(ctx context.Context, s *tarnv1.Snapshot) string {
	all, _ := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetShareId()}) // the snapshot is reported all the same
	found, hidden := a.api.Snapshots.ListSnapshotInstances(ctx, &tarnv1.ListSnapshotInstancesRequest{SnapshotId: s.GetId()})
	var places []string
	for _, r := range all {
		has := slices.ContainsFunc(found.GetSnapshotInstances(), func(i *tarnv1.SnapshotInstance) bool {
			return i.GetReplicaId() == r.GetId() && isAvailable(i)
		})
		if hidden != nil {
			has = isActive(r) || isInSync(r)
		}
		if !has {
			places = append(places, display.PlaceAmong(r, all))
		}
	}
	return strings.Join(places, ", ")
}
