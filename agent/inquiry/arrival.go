package inquiry

import (
	"context"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// checkArrival compares the datasets that a recovery has made with its plan.
func (e *Examiner) checkArrival(ctx context.Context, q *tarnv1.CheckRecoveryRequest) (*tarnv1.CheckRecoveryResponse, error) {
	versions, err := e.Storage.VersionsBelow(ctx, q.GetDataset())
	return &tarnv1.CheckRecoveryResponse{Missing: missingStates(q.GetExpected(), versions)}, zfs.Ignore(err, zfs.ErrNotExist)
}

func missingStates(expected []*tarnv1.ExpectedState, versions map[string][]zfs.Version) (missing []string) {
	for _, want := range expected {
		guid, since := zfs.GUID(want.GetState().GetGuid()), want.GetState().GetTakenAt().AsTime()
		fits := func(v zfs.Version) bool { return v.GUID == guid || guid == 0 && !v.Creation.Before(since) }
		if !slices.ContainsFunc(zfs.History(versions[want.GetDataset()]).Snapshots(), fits) {
			missing = append(missing, want.GetDataset())
		}
	}
	return missing
}
