package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostReplace struct {
	hostArg
	command.YesFlag
	By               string        `required:"" help:"Replacement host, as HOST or HOST#POOL." placeholder:"HOST"`
	AttestHostIsDown bool          `help:"Attest that you have made sure that the host is off. This is recorded in the audit log."`
	Timeout          time.Duration `help:"How long to wait for each step." default:"24h"`
}

// Run creates a replica on the new host for each replica of the old host, then removes the old host.
// The remaining work is derived from the cluster's state, so the command can be repeated.
func (c *hostReplace) Run(ctx context.Context, a *app, api *client.Client) error {
	old, err := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: c.Host})
	if err != nil {
		return err
	}
	by, pool, err := hostAndPool(ctx, api, c.By)
	if err != nil {
		return err
	}
	if by.GetId() == old.GetId() || by.GetState() != tarnv1.HostState_HOST_STATE_UP {
		return fail(exitRefused, "--by has to name another host that is up").next("`tarn setup --invite` prints the command that adds one")
	}
	lost, err := c.begin(ctx, a, old)
	if err != nil {
		return err
	}
	if err := c.moveAll(ctx, a, old, by, pool, lost); err != nil {
		return err
	}
	if err := a.removeNodeOf(ctx, old, true); err != nil {
		return err
	}
	return (&hostRemove{hostArg{old.GetName()}, c.YesFlag}).Run(ctx, a, api)
}

// begin asks for confirmation, fails the old host's shares over if it is silent, and disables it. lost
// is true if the whole host is silent, and not only a pool.
func (c *hostReplace) begin(ctx context.Context, a *app, old *tarnv1.Host) (lost bool, err error) {
	preview, err := a.api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: old.GetId()})
	if err == nil {
		err = a.Confirm(ctx, c.Yes, "This makes the %s of %s anew on %s, deletes the old ones, and removes %[2]s with its control-plane node.",
			command.Plural(int(old.GetReplicaCount()), "replica"), old.GetName(), c.By)
	}
	reason := "is replaced by " + c.By
	if err == nil && preview.GetSilent() && len(preview.GetShares()) > 0 {
		err = (&hostFailover{hostArg: c.hostArg, YesFlag: c.YesFlag, Reason: reason, AttestHostIsDown: c.AttestHostIsDown, Timeout: c.Timeout}).Run(ctx, a, a.api)
	}
	if err == nil {
		_, err = a.api.Hosts.DisableHost(ctx, &tarnv1.DisableHostRequest{Id: old.GetId(), Reason: reason})
	}
	return preview.GetSilent() && len(preview.GetLostPools()) == 0, err
}

// moveAll creates all new replicas at once, and deletes each old replica when its replacement is in
// sync.
func (c *hostReplace) moveAll(ctx context.Context, a *app, old, by *tarnv1.Host, pool string, lost bool) error {
	leaving, err := a.replicasOn(ctx, old)
	if err != nil {
		return err
	}
	next := make([]*tarnv1.Replica, len(leaving)) // nil for a writable share
	for i, r := range leaving {
		s, err := a.share(ctx, r.GetShareId())
		if s.GetMirror() != nil {
			err = a.mirrorSuccessor(ctx, s, r, by, pool, lost)
		} else if err == nil {
			next[i], err = a.ensureReplicaOn(ctx, &tarnv1.CreateReplicaRequest{ShareId: r.GetShareId(), Keep: r.GetKeep()}, by, pool)
		}
		if err != nil {
			return fmt.Errorf("share %s: %w", r.GetShareId(), err)
		}
	}
	for i, r := range leaving {
		a.SetPending("the copies are made all the same", "the same command goes on with what is left")
		if err := c.move(ctx, a, r, next[i], lost); err != nil {
			return err
		}
	}
	return a.awaitEmpty(ctx, old, c.Timeout)
}

func (c *hostReplace) move(ctx context.Context, a *app, old, next *tarnv1.Replica, lost bool) error {
	if next == nil {
		return c.moveMirror(ctx, a, old, lost)
	}
	flags := waitFlags{Timeout: c.Timeout}
	next, err := a.awaitInSync(ctx, flags, next.GetId())
	if err == nil {
		old, err = a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: old.GetId()})
	}
	if err != nil {
		return err
	}
	if old.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
		op := uuid.NewString()
		if _, err := a.api.Replicas.PromoteReplica(ctx, &tarnv1.PromoteReplicaRequest{Id: next.GetId(), OpId: op}); err != nil {
			return err
		}
		if _, err := a.awaitActive(ctx, flags, next, op); err != nil {
			return err
		}
	}
	if why := olderHistoryReason(old, next); why != "" && !lost {
		return fail(exitRefused, "replica %s %s, and may have older snapshots that no other replica has", old.GetId(), why).
			next("`tarn replica unmanage %s --wait` keeps them, `tarn replica delete %[1]s --wait` destroys them; then repeat the command", old.GetId())
	}
	_, err = a.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: old.GetId(), Force: lost})
	return err
}

func olderHistoryReason(r, successor *tarnv1.Replica) string {
	has, gets := r.GetObserved().GetHistory(), successor.GetObserved().GetHistory()
	switch {
	case r.GetManagedFrom() != "":
		return "was the dataset " + r.GetManagedFrom()
	case r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
	case has != nil && gets != nil && has.GetKeptStates() > gets.GetKeptStates():
		return "has a longer history than its successor"
	case (has == nil || gets == nil) && r.GetKeep() != "":
		return "keeps " + r.GetKeep()
	}
	return ""
}

func (a *app) awaitEmpty(ctx context.Context, h *tarnv1.Host, timeout time.Duration) error {
	return a.await(ctx, waitFlags{Timeout: timeout}, "host "+h.GetName(), func(ctx context.Context) (progress, error) {
		now, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: h.GetId()})
		return progress{done: now.GetReplicaCount() == 0, text: command.Plural(int(now.GetReplicaCount()), "replica") + " left", fraction: -1}, err
	})
}

// replicasOn returns the replicas of all projects on host h.
func (a *app) replicasOn(ctx context.Context, h *tarnv1.Host) (all []*tarnv1.Replica, err error) {
	for req := (&tarnv1.ListReplicasRequest{AllProjects: true, Host: h.GetName()}); ; {
		page, err := a.api.Replicas.ListReplicas(ctx, req)
		all = append(all, page.GetReplicas()...)
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			return slices.DeleteFunc(all, func(r *tarnv1.Replica) bool { return r.GetHostId() != h.GetId() }), err
		}
	}
}

// ensureReplicaOn returns the replica of req's share on host h, and creates it if there is none. An
// empty pool means any pool.
func (a *app) ensureReplicaOn(ctx context.Context, req *tarnv1.CreateReplicaRequest, h *tarnv1.Host, pool string) (*tarnv1.Replica, error) {
	have, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, ShareId: req.GetShareId()})
	if err != nil {
		return nil, err
	}
	for _, r := range have.GetReplicas() {
		if r.GetHostId() == h.GetId() && (pool == "" || r.GetPool() == pool) {
			return r, nil
		}
	}
	req.OnlyHost = cmp.Or(poolOf(h, pool).GetFullName(), h.GetName())
	return a.api.Replicas.CreateReplica(ctx, req)
}

// removeNodeOf removes the control-plane node on the machine of host h if a takeover has excluded that
// node. If member is set, it also removes a node that is still a Raft member.
func (a *app) removeNodeOf(ctx context.Context, h *tarnv1.Host, member bool) error {
	s, err := a.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
	id := ""
	if other := s.GetNode().GetOther(); other.GetSaidOffAt() != nil && sameMachine(other.GetAddress(), h.GetAddress()) {
		id = other.GetId()
	}
	for _, m := range s.GetRaftServers() {
		if member && sameMachine(m.GetAddress(), h.GetAddress()) {
			id = m.GetId()
		}
	}
	if id == "" {
		return err
	}
	if _, err := a.api.Operator.RemoveRaftServer(ctx, &tarnv1.RemoveRaftServerRequest{Id: id}); err != nil {
		return err
	}
	fmt.Fprintf(a.stderr, "the control-plane node of %s is removed\n", h.GetName())
	return nil
}

// deleteLostReplicas force-deletes the secondaries of a host that is down and so cannot be drained. It
// then removes the host's control-plane node if a takeover has excluded it.
func (c *hostRemove) deleteLostReplicas(ctx context.Context, a *app, id string) error {
	h, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: id})
	if err != nil || h.GetState() != tarnv1.HostState_HOST_STATE_DOWN {
		return err
	}
	copies, err := a.replicasOn(ctx, h)
	if err == nil && len(copies) > 0 {
		err = c.confirmLost(ctx, a, copies)
	}
	for _, r := range copies {
		if err == nil {
			_, err = a.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: r.GetId(), Force: true})
		}
	}
	if err != nil {
		return err
	}
	return a.removeNodeOf(ctx, h, false)
}

func (c *hostRemove) confirmLost(ctx context.Context, a *app, replicas []*tarnv1.Replica) error {
	if err := c.checkNoMembers(ctx, a, replicas); err != nil {
		return err
	}
	what := command.Plural(len(replicas), "replica")
	switch {
	case slices.ContainsFunc(replicas, func(r *tarnv1.Replica) bool { return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE }):
		return fail(exitRefused, "host %s is down, and has active replicas", c.Host).next("`tarn host failover %s` takes their shares over", c.Host)
	case !c.Yes && !a.WillAsk(false):
		return fail(exitRefused, "host %s is down, and has %s", c.Host, what).
			next("`tarn host replace %s --by HOST` makes them anew; `tarn host remove %[1]s --yes` goes on without them", c.Host)
	}
	return a.Confirm(ctx, c.Yes, "Host %s is down. This forgets its %s, and makes no new ones.", c.Host, what)
}
