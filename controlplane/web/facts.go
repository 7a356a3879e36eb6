package web

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tarn/controlplane/client"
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
	if local.GetLeaderId() == local.GetAnsweredBy() { // the page's other reads confirm that it still leads
		return &health{local, false}, nil
	}
	current, err := ask(v.ctx, v.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	if leaderless(err) && v.ctx.Err() == nil {
		return &health{local, true}, nil
	}
	return &health{current, false}, err
}

// StatusAge returns by how many seconds a large cluster's counts and problems are older than the other facts.
func (v *visit) StatusAge() int64 { return v.status.GetAge().GetSeconds() }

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

// maxIDs is the number of ids by which the API filters a list at most.
const maxIDs = 1000

// listShares returns one page of shares, the worst first. It is empty if the policy hides shares.
func (v *visit) listShares(req *tarnv1.ListSharesRequest) (*tarnv1.ListSharesResponse, error) {
	if !v.May("share:list") {
		return nil, nil
	}
	req.AllProjects, req.Consistency, req.Sort = v.AllProjects(), v.consistency(), "condition"
	return ask(v.ctx, v.api.Shares.ListShares, req)
}

// sharesWith returns the shares that have one of the ids.
func (v *visit) sharesWith(ids []string) (all []*tarnv1.Share, err error) {
	for some := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(ids))), maxIDs) {
		list, err := v.listShares(&tarnv1.ListSharesRequest{Ids: some})
		if err != nil {
			return nil, err
		}
		all = append(all, list.GetShares()...)
	}
	return all, nil
}

// titles returns the titles of the shares that have one of the ids, by id.
func (v *visit) titles(ids []string) (map[string]string, error) {
	shares, err := v.sharesWith(ids)
	all := map[string]string{}
	for _, s := range shares {
		all[s.GetId()] = title(s)
	}
	return all, err
}

// shareRows reads the replicas of shares, and returns a row for each share.
func (v *visit) shareRows(shares []*tarnv1.Share) (rows []*shareRow, err error) {
	for some := range slices.Chunk(shares, maxIDs) {
		req, byShare := &tarnv1.ListReplicasRequest{}, map[string][]*tarnv1.Replica{}
		for _, s := range some {
			req.ShareIds = append(req.ShareIds, s.GetId())
		}
		replicas, err := v.listReplicas(req)
		if err != nil {
			return nil, err
		}
		for _, r := range replicas {
			byShare[r.GetShareId()] = append(byShare[r.GetShareId()], r)
		}
		for _, s := range some {
			rows = append(rows, v.shareRow(s, byShare[s.GetId()]))
		}
	}
	return rows, nil
}

// listReplicas returns all pages of a list of replicas. It is empty if the policy hides replicas.
func (v *visit) listReplicas(req *tarnv1.ListReplicasRequest) ([]*tarnv1.Replica, error) {
	if !v.May("share_replica:list") {
		return nil, nil
	}
	req.AllProjects, req.Consistency = v.AllProjects(), v.consistency()
	return client.All(v.ctx, patiently(v.api.Replicas.ListReplicas), req, (*tarnv1.ListReplicasResponse).GetReplicas)
}

// sharesOf returns the shares to which the replicas belong.
func (v *visit) sharesOf(replicas []*tarnv1.Replica) ([]*tarnv1.Share, error) {
	var ids []string
	for _, r := range replicas {
		ids = append(ids, r.GetShareId())
	}
	return v.sharesWith(ids)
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
