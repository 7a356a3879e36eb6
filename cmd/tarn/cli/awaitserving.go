package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// idsPerCall limits the shares that one call asks for.
const idsPerCall = 100

// awaitServing waits until the new owners of shares serve them. It fails early once all the others have reported an
// error for reportPatience.
func awaitServing(ctx context.Context, a *app, timeout time.Duration, ids []string) error {
	const next = "`tarn status` says why a share is not served"
	a.SetPending("the shares have their new active replicas", next)
	all := len(ids)
	return a.await(ctx, waitFlags{Timeout: timeout}, "new active replicas", func(ctx context.Context) (progress, error) {
		left, err := unserved(ctx, a.api, ids)
		if err != nil || len(left) == 0 {
			return progress{done: err == nil, text: command.Plural(all, "share") + " served", fraction: 1}, err
		}
		ids = ids[:0]
		for _, s := range left {
			ids = append(ids, s.GetId())
		}
		text := fmt.Sprintf("%d of %s served; %s: %s", all-len(left), command.Plural(all, "share"),
			command.Printable(cmp.Or(left[0].GetName(), left[0].GetId())), command.Printable(left[0].GetServing().GetReason()))
		if !slices.ContainsFunc(left, mayYetBeServed) {
			return progress{}, fail(exitRefused, "%s", text).next(next)
		}
		return progress{text: text, fraction: 1 - float64(len(left))/float64(all)}, nil
	})
}

func mayYetBeServed(s *tarnv1.Share) bool {
	return s.GetServing().GetCause() != tarnv1.ServingCause_SERVING_CAUSE_ERROR || time.Since(s.GetServing().GetSince().AsTime()) < reportPatience
}

// unserved returns those of the shares that are not served. Shares that were deleted, also softly, are left out.
func unserved(ctx context.Context, api *client.Client, ids []string) (left []*tarnv1.Share, _ error) {
	for part := range slices.Chunk(ids, idsPerCall) {
		page, err := api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{AllProjects: true, Ids: part, Limit: idsPerCall})
		if err != nil {
			return nil, err
		}
		for _, s := range page.GetShares() {
			if s.GetServing().GetState() != tarnv1.ServingState_SERVING_STATE_SERVED && slices.Contains(part, s.GetId()) {
				left = append(left, s)
			}
		}
	}
	return left, nil
}
