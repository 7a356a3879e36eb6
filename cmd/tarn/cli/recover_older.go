package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/workflow"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// A cluster with an older control-plane node or receiving agent recovers only the shares that its backup knows, and
// only the newest state of each.

// recoverNewest starts the recovery of each lost share on the host to, and waits until all are served.
func (c *offsiteRecover) recoverNewest(ctx context.Context, a *app, to string) error {
	fmt.Fprintf(a.stderr, "%s, so only the newest state of the shares in the control-plane backup comes back. After their upgrade every state of every copy does.\n", errOlderCluster)
	lost, plan, err := c.findLost(ctx, a, to)
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		return fail(exitNotFound, "no share of which %s has a complete copy is lost", c.From).next("after the upgrade, the command also finds shares that the control-plane backup does not know")
	}
	for _, s := range plan.GetShares() {
		fmt.Fprintf(a.stderr, "%q comes back to %s\n", s.GetName(), to)
	}
	fmt.Fprintln(a.stderr, formerHostsWarning)
	if c.DryRun {
		return nil
	}
	if err := a.Confirm(ctx, c.Yes, givenUpQuestion); err != nil {
		return err
	}
	for _, from := range lost {
		if _, err := a.api.Replicas.RecoverReplica(ctx, &tarnv1.RecoverReplicaRequest{Id: from.GetId(), Host: to}); err != nil {
			return err
		}
		a.SetPending("the shares come back all the same", "the same command goes on waiting")
	}
	heirs, err := a.awaitRecovery(ctx, c.Timeout, plan)
	if err != nil {
		return err
	}
	return replicaView.printList(a, a.stdout, heirs)
}

// findLost returns the replica of each lost share or group on the off-site host, and a plan with those shares.
func (c *offsiteRecover) findLost(ctx context.Context, a *app, to string) (lost []*tarnv1.Replica, plan *tarnv1.Recovery, err error) {
	name, pool := hostpool.Cut(c.From)
	host, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
	if err != nil {
		return nil, nil, err
	}
	if !host.GetOffsite() {
		return nil, nil, usage("%s is no off-site host", name).next("`tarn host list` shows those that are")
	}
	unfit := func(r *tarnv1.Replica) bool {
		return r.GetHostId() != host.GetId() || r.GetLaunchedAt() == nil || pool != "" && r.GetPool() != pool
	}
	plan = &tarnv1.Recovery{}
	shares, err := c.shareIDs(ctx, a, host, unfit)
	for i := 0; err == nil && i < len(shares); i++ {
		var s *tarnv1.Share
		var from *tarnv1.Replica
		if s, err = a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: shares[i]}); err == nil && (s.GetMemberName() == "" || len(c.Shares) > 0) {
			from, err = c.awaitReports(ctx, a, s, to, unfit)
		}
		if from != nil {
			lost, plan.Shares = append(lost, from), append(plan.Shares, &tarnv1.RecoveredShare{ShareId: s.GetId(), Name: cmp.Or(s.GetName(), s.GetId())})
		}
	}
	return lost, plan, err
}

// shareIDs returns the shares that were named, or else all that have a fit replica on the host.
func (c *offsiteRecover) shareIDs(ctx context.Context, a *app, host *tarnv1.Host, unfit func(*tarnv1.Replica) bool) (ids []string, err error) {
	for _, name := range c.Shares {
		id, err := a.shareID(ctx, name)
		if ids = append(ids, id); err != nil {
			return nil, err
		}
	}
	if len(ids) == 0 {
		var all []*tarnv1.Replica
		all, err = workflow.ReplicasOn(ctx, a.api, host)
		for _, r := range slices.DeleteFunc(all, unfit) {
			ids = append(ids, r.GetShareId())
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(ids))), err
}

// awaitReports returns the newest fit replica of a share once its hosts have reported. It returns nil if the share is
// not lost and was not named.
func (c *offsiteRecover) awaitReports(ctx context.Context, a *app, s *tarnv1.Share, to string, unfit func(*tarnv1.Replica) bool) (from *tarnv1.Replica, err error) {
	err = a.await(ctx, waitFlags{Timeout: restorePatience}, "share "+cmp.Or(s.GetName(), s.GetId()), func(ctx context.Context) (progress, error) {
		list, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, ShareId: s.GetId()})
		fit := slices.DeleteFunc(list.GetReplicas(), unfit)
		if err != nil || len(fit) == 0 {
			return progress{}, cmp.Or[error](err, fail(exitNotFound, "%s has no complete copy of share %q", c.From, s.GetName()))
		}
		newest := slices.MaxFunc(fit, func(a, b *tarnv1.Replica) int {
			return a.GetObserved().GetHeadCreatedAt().AsTime().Compare(b.GetObserved().GetHeadCreatedAt().AsTime())
		})
		switch from, err = a.api.Replicas.RecoverReplica(ctx, &tarnv1.RecoverReplicaRequest{Id: newest.GetId(), Host: to, DryRun: true}); {
		case connect.CodeOf(err) == connect.CodeFailedPrecondition:
			return progress{text: command.ErrorText(err), fraction: -1}, nil
		case connect.CodeOf(err) == connect.CodeAlreadyExists && len(c.Shares) == 0:
			return progress{done: true, text: "is not lost"}, nil
		}
		return progress{done: true, text: "is lost"}, err
	})
	if command.ExitCode(err) == exitUnavailable {
		return nil, fail(exitUnavailable, "%w", err).next("nothing was changed; to go on without this share, name the others")
	}
	return from, err
}
