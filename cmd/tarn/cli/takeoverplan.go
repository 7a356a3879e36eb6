package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// planWithoutLeader prints the plan of a takeover from the state of the node that answers. Only a leader has the
// reports that tell the losses.
func (c *takeoverCmd) planWithoutLeader(ctx context.Context, a *app, other *tarnv1.OtherNode) error {
	const stale = tarnv1.Consistency_CONSISTENCY_STALE
	hosts, err := a.api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{Consistency: stale})
	if client.IsLogNotApplied(err) {
		fmt.Fprintln(a.stderr, "This node has heard no leader since its start, so it does not know which shares would move.")
		fmt.Fprintln(a.stderr, "The takeover prints them with their losses, and on a terminal it asks.")
		return nil
	}
	if err != nil {
		return err
	}
	off, err := c.hosts(hosts.GetHosts(), other)
	if err != nil {
		return err
	}
	shares, err := client.All(ctx, a.api.Shares.ListShares, &tarnv1.ListSharesRequest{AllProjects: true, Consistency: stale, Sort: "name"},
		(*tarnv1.ListSharesResponse).GetShares)
	if err != nil {
		return err
	}
	replicas, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, Consistency: stale})
	if err != nil {
		return err
	}
	plan := &failoverPlan{
		noun: "host",
		lost: &tarnv1.PreviewFailoverResponse{HostName: strings.Join(c.Off, " and "), Silent: true, Shares: movesFrom(off, shares, replicas)},
	}
	fmt.Fprintf(a.stderr, "%s serves %s. Each loses the writes that have not reached its copy.\n",
		plan.lost.GetHostName(), command.Plural(len(plan.lost.GetShares()), "share"))
	fmt.Fprintln(a.stderr, "Only a leader knows how much that is, and which copy is best. The takeover prints both, and on a terminal it asks.")
	if err := shareFailoverView.printList(a, a.stdout, plan.lost.GetShares()); err != nil {
		return err
	}
	return plan.wouldStay()
}

// movesFrom returns a row for each share that one of the hosts serves, with a copy that is on another host at home.
func movesFrom(off []*tarnv1.Host, shares []*tarnv1.Share, replicas []*tarnv1.Replica) (rows []*tarnv1.ShareFailover) {
	served, copies := map[string]bool{}, map[string]*tarnv1.Replica{}
	for _, r := range replicas {
		if slices.ContainsFunc(off, func(h *tarnv1.Host) bool { return h.GetId() == r.GetHostId() }) {
			served[r.GetShareId()] = served[r.GetShareId()] || isActive(r)
		} else if mayTakeOver(r) && !isInSync(copies[r.GetShareId()]) {
			copies[r.GetShareId()] = r
		}
	}
	for _, s := range shares {
		if !served[s.GetId()] || extraspec.IsBackup(s.GetExtraSpecs()) || s.GetMirror() != nil {
			continue
		}
		row := &tarnv1.ShareFailover{ShareId: s.GetId(), ShareName: s.GetName(), ProjectId: s.GetProjectId()}
		if r := copies[s.GetId()]; r != nil {
			row.ReplicaId, row.HostName, row.AvailabilityZone = r.GetId(), display.Place(r), r.GetAvailabilityZone()
		} else {
			row.Obstacle = "it has no copy on another server"
		}
		rows = append(rows, row)
	}
	return rows
}

func mayTakeOver(r *tarnv1.Replica) bool {
	return r.GetOffsite() == nil && r.GetLaunchedAt() != nil && r.GetStatus() != tarnv1.Status_STATUS_DELETING
}
