package web

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"tarn/controlplane/problem"
	tarnv1 "tarn/proto/tarn/v1"
)

// shared returns the answer of load, which people with the same role, project and allowed actions
// share for a moment, since the services would answer them alike. key separates further.
func shared[T any](v *visit, m *memo[T], key string, load func() (T, error)) (T, error) {
	key = fmt.Sprintf("%q %q %q %s", key, v.User().GetRole(), v.User().GetProjectId(), v.who.GetActions())
	value, asked, err := m.get(v.ctx, key, load)
	if err == nil && asked.Before(v.AsOf) {
		v.AsOf = asked
	}
	return value, err
}

// health is a cluster status, and whether it comes from a node that may be out of date.
type health struct {
	status *tarnv1.ClusterStatus
	stale  bool
}

// readStatus sets the visit's status, and Stale if no leader answers.
func (v *visit) readStatus() error {
	if !v.May("cluster:status") {
		return nil
	}
	key, user := "", v.User()
	// Of a project's people, only its owner is told that a token ends.
	if end := user.GetExpiresAt(); user.GetRole() != "operator" && end != nil && time.Until(end.AsTime()) < problem.TokenWarning+time.Hour {
		key = user.GetId()
	}
	h, err := shared(v, &v.statuses, key, v.askStatus)
	if err == nil {
		v.status, v.Stale = h.status, h.stale
	}
	return err
}

// askStatus asks any node first, so that it does not wait for a leader that is known to be missing.
func (v *visit) askStatus() (*health, error) {
	ctx, cancel := context.WithTimeout(v.ctx, nodePatience)
	defer cancel()
	local, err := v.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	if err != nil || local.GetLeaderId() == "" {
		return &health{local, true}, err
	}
	current, err := ask(v.ctx, v.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	if leaderless(err) && v.ctx.Err() == nil {
		return &health{local, true}, nil
	}
	return &health{current, false}, err
}

// NoLeader returns the problem that says why no node leads and how to mend that, or nil.
func (v *visit) NoLeader() *tarnv1.Problem {
	for _, p := range v.status.GetProblemDetails() {
		if p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_NO_LEADER {
			return p
		}
	}
	return nil
}

// problemsOf returns the problems of the resources with the given ids.
func (v *visit) problemsOf(ids ...string) (found []problemRow) {
	for _, p := range v.problems() {
		if slices.Contains(ids, p.GetResource().GetId()) {
			found = append(found, p)
		}
	}
	return found
}

// inventory is every share and host that a person may list.
type inventory struct {
	// shares and hosts are sorted with the worst state first, and then by name.
	shares []*shareRow
	hosts  []*hostRow
	byID   map[string]*shareRow
	// complete is false if the policy hides shares or replicas.
	complete bool
	// overview is the last overview without a query that was made of this inventory.
	overview atomic.Pointer[overview]
}

func (v *visit) inventory() (*inventory, error) {
	return shared(v, &v.inventories, v.consistency().String(), func() (*inventory, error) {
		inv := &inventory{byID: map[string]*shareRow{}, complete: v.May("share:list") && v.May("share_replica:list")}
		shares, err := v.listShares()
		if err != nil {
			return nil, err
		}
		replicas, err := v.listReplicas("")
		if err != nil {
			return nil, err
		}
		for _, s := range shares {
			inv.byID[s.GetId()] = v.shareRow(s, replicas[s.GetId()])
			inv.shares = append(inv.shares, inv.byID[s.GetId()])
		}
		slices.SortFunc(inv.shares, compareShares)
		inv.hosts, err = v.listHosts()
		return inv, err
	})
}

func (v *visit) listShares() (all []*tarnv1.Share, err error) {
	req := &tarnv1.ListSharesRequest{AllProjects: v.AllProjects(), Consistency: v.consistency()}
	for more := v.May("share:list"); more; more = req.PageToken != "" {
		page, err := ask(v.ctx, v.api.Shares.ListShares, req)
		if err != nil {
			return nil, err
		}
		all, req.PageToken = append(all, page.GetShares()...), page.GetNextPageToken()
	}
	return all, nil
}

// listReplicas returns the replicas of one share, or of all if shareID is empty, by their shares' ids.
func (v *visit) listReplicas(shareID string) (map[string][]*tarnv1.Replica, error) {
	all := map[string][]*tarnv1.Replica{}
	req := &tarnv1.ListReplicasRequest{ShareId: shareID, AllProjects: v.AllProjects(), Consistency: v.consistency()}
	for more := v.May("share_replica:list"); more; more = req.PageToken != "" {
		page, err := ask(v.ctx, v.api.Replicas.ListReplicas, req)
		if err != nil {
			return nil, err
		}
		for _, r := range page.GetReplicas() {
			all[r.GetShareId()] = append(all[r.GetShareId()], r)
		}
		req.PageToken = page.GetNextPageToken()
	}
	return all, nil
}

func (v *visit) listHosts() (rows []*hostRow, err error) {
	if !v.May("host:list") {
		return nil, nil
	}
	list, err := ask(v.ctx, v.api.Hosts.ListHosts, &tarnv1.ListHostsRequest{Consistency: v.consistency()})
	for _, h := range list.GetHosts() {
		rows = append(rows, v.hostRow(h))
	}
	slices.SortStableFunc(rows, func(a, b *hostRow) int { return int(b.State.Tone - a.State.Tone) })
	return rows, err
}
