package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxSpans is the number of divergent copies whose hosts one command asks for their states.
const maxSpans = 20

// spanOf says which part of the history only a divergent copy has. kept are the states of the share's replicas.
func spanOf(d *tarnv1.DivergentDetail, kept []*tarnv1.HistoryState) string {
	own := slices.DeleteFunc(slices.Clone(d.GetSnapshots()), func(s *tarnv1.DivergentSnapshot) bool {
		return slices.ContainsFunc(kept, func(k *tarnv1.HistoryState) bool { return k.GetGuid() == s.GetGuid() })
	})
	if unlisted := int(d.GetTotal()) - len(d.GetSnapshots()); unlisted > 0 && len(d.GetSnapshots()) > 0 {
		last := append(d.GetSnapshots()[:1:1], own...)[len(own)]
		return fmt.Sprintf("up to %s that no replica has, from %s to %s",
			command.Plural(len(own)+unlisted, "state"), stampText(d.GetOldestAt()), stampText(last.GetCreatedAt()))
	}
	if len(own) == 0 {
		return "only states that a replica has, too, though perhaps on another host"
	}
	return fmt.Sprintf("%s that no replica has, from %s to %s",
		command.Plural(len(own), "state"), stampText(own[0].GetCreatedAt()), stampText(own[len(own)-1].GetCreatedAt()))
}

// keptStates returns the states of a share's replicas, as far as their hosts tell.
func (a *app) keptStates(ctx context.Context, shareID string) []*tarnv1.HistoryState {
	h, _ := a.api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: shareID}) // without it every state counts as the last
	return h.GetStates()
}

// printSpans prints a line for each divergent copy, with the part of the history that only it has.
func (a *app) printSpans(ctx context.Context, all []*tarnv1.DivergentCopy, kept []*tarnv1.HistoryState) {
	spans := make([]string, len(all))
	var asking sync.WaitGroup
	for i, c := range all[:min(len(all), maxSpans)] {
		asking.Go(func() {
			if d, err := a.api.Replicas.GetDivergentCopy(ctx, &tarnv1.GetDivergentCopyRequest{Guid: c.GetGuid(), HostId: c.GetHostId()}); err == nil {
				spans[i] = spanOf(d, kept) + "; "
			}
		})
	}
	asking.Wait()
	for i, c := range all {
		fmt.Fprintf(a.stderr, "  a divergent copy of %s on %s, %s, put aside at %s: %s`tarn replica divergent show %d` lists its states\n",
			command.Printable(cmp.Or(c.GetFormerDataset(), c.GetDataset())), c.GetHost(), bytesText(c.GetUsedBytes()), stampText(c.GetCreatedAt()), spans[i], c.GetGuid())
	}
}

// printAside adds the states that were put aside to a share's history. Only operators can read them.
func (a *app) printAside(ctx context.Context, h *tarnv1.ShareHistory) {
	found, _ := a.api.Replicas.ListDivergentCopies(ctx, &tarnv1.ListDivergentCopiesRequest{ShareId: h.GetShareId()}) // the history is shown all the same
	all := slices.DeleteFunc(found.GetDivergentCopies(), func(c *tarnv1.DivergentCopy) bool { return c.GetHost() == "" || !asof.WasServed(c.GetReason()) })
	if len(all) > 0 {
		fmt.Fprintln(a.stderr, "more states were put aside; `tarn recover` and, on their hosts, `tarn file` get them with --at TIME:")
		a.printSpans(ctx, all, h.GetStates())
	}
}

// printHolds names the off-site hosts of some divergent copies, since a purge waits there.
func (a *app) printHolds(ctx context.Context, purged ...*tarnv1.DivergentCopy) {
	asked := map[string]bool{}
	for _, c := range purged {
		if asked[c.GetHostId()] {
			continue
		}
		asked[c.GetHostId()] = true
		if h, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: c.GetHostId()}); h.GetOffsite() {
			fmt.Fprintf(a.stderr, "%s is off-site, and keeps its copies for its hold time, unless `tarn offsite release` is run there\n", h.GetName())
		}
	}
}
