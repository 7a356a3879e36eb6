package cli

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	"tarn/internal/machine"
	tarnv1 "tarn/proto/tarn/v1"
)

type hostReplace struct {
	hostArg
	command.YesFlag
	By               string        `name:"to" aliases:"by" required:"" help:"Replacement host, as HOST or HOST#POOL." placeholder:"HOST"`
	AttestHostIsDown bool          `help:"Attest that you have made sure that the host is off. This is recorded in the audit log."`
	DryRun           bool          `help:"Print where each replica would go, and change nothing."`
	Timeout          time.Duration `help:"How long to wait for each step." default:"24h"`

	// planned is the number of the host's orphans and divergent copies that the plan has warned of.
	planned int
}

// Run has the cluster move the old host's replicas to the new host, and then removes the old host. It
// can be repeated.
func (c *hostReplace) Run(ctx context.Context, a *app, api *client.Client) error {
	r, err := workflow.FindReplacement(ctx, api, c.Host, c.By)
	if err != nil {
		return err
	}
	lost, err := c.begin(ctx, a, r.Old)
	if err != nil || c.DryRun {
		return err
	}
	req := &tarnv1.ReplaceHostRequest{Id: r.Old.GetId(), By: c.By, Force: lost, Reason: c.reason()}
	if _, err := api.Hosts.ReplaceHost(ctx, req); err != nil {
		return err
	}
	if err := c.awaitReplaced(ctx, a, r, req); err != nil {
		return err
	}
	agreed := false
	if !req.GetForce() {
		if agreed, err = c.confirmKept(ctx, a, r.Old); err != nil {
			return err
		}
	}
	if err := a.removeNodeOf(ctx, r.Old, true); err != nil {
		return err
	}
	removal := hostRemove{hostArg: hostArg{r.Old.GetName()}, YesFlag: c.YesFlag, AttestHostIsDown: c.AttestHostIsDown, Reason: c.reason()}
	removal.Yes = c.Yes || agreed && !c.AttestHostIsDown
	return removal.Run(ctx, a, api)
}

// begin prints the plan, asks for confirmation, and fails the old host's shares over if it is silent. lost is true if
// the whole host is silent, and not only a pool.
func (c *hostReplace) begin(ctx context.Context, a *app, old *tarnv1.Host) (lost bool, err error) {
	preview, err := a.api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: old.GetId()})
	if err != nil {
		return false, err
	}
	lost = preview.GetSilent() && len(preview.GetLostPools()) == 0
	moves, err := c.plan(ctx, a, &tarnv1.ReplaceHostRequest{Id: old.GetId(), By: c.By, Force: lost, Reason: c.reason(), DryRun: true})
	if err == nil {
		c.planned, err = a.warnOfForgotten(ctx, old.GetId(), old.GetName())
	}
	if err == nil {
		err = a.Announce(ctx, c.Yes || c.DryRun, "This makes the %s of %s anew, deletes the old ones, and removes %[2]s and any control-plane node on it.",
			command.Plural(int(old.GetReplicaCount()), "replica"), old.GetName())
	}
	if err == nil && preview.GetSilent() && len(preview.GetShares()) > 0 {
		flags := failoverFlags{Yes: c.Yes, Reason: c.reason(), AttestHostIsDown: c.AttestHostIsDown, DryRun: c.DryRun, Timeout: c.Timeout}
		if err = (&hostFailover{c.hostArg, flags}).Run(ctx, a, a.api); err != nil && !c.DryRun {
			fmt.Fprintf(a.stderr, "no replica is made anew until each share of %s is taken over or deleted\n", old.GetName())
		}
	}
	if err == nil && c.DryRun {
		err = unmoved(moves, "would stay")
	}
	return lost, err
}

// plan prints where each replica goes.
func (c *hostReplace) plan(ctx context.Context, a *app, req *tarnv1.ReplaceHostRequest) ([]*tarnv1.PlannedMove, error) {
	h, err := a.api.Hosts.ReplaceHost(ctx, req)
	moves := h.GetDrainMoves()
	switch {
	case err != nil:
		return nil, err
	case c.DryRun:
		return moves, moveView.printList(a, a.stdout, moves)
	case len(moves) > 0 && a.ForPeople():
		return moves, moveView.printList(a, a.stderr, moves)
	}
	a.warnOfMoves(moves)
	return moves, nil
}

func (c *hostReplace) reason() string { return "is replaced by " + c.By }

const (
	// obstaclePatience is how long a drain's obstacles have to last before they count. A new leader sees
	// some until all hosts have reported to it.
	obstaclePatience = 5 * time.Second
	// downPatience takes its place while a silent host is not marked as down yet.
	downPatience = time.Minute
)

// awaitReplaced waits until the old host has no replicas. It fails if all that are left need an operator,
// or if none has left within the timeout.
func (c *hostReplace) awaitReplaced(ctx context.Context, a *app, r workflow.Replacement, req *tarnv1.ReplaceHostRequest) error {
	name, total := r.Old.GetName(), max(r.Old.GetReplicaCount(), 1)
	left, moved, moving := total, time.Now(), time.Now()
	a.SetPending("the replicas are moved all the same", "the same command goes on waiting, and removes the host; `tarn host enable "+name+"` stops the move")
	return a.await(ctx, waitFlags{Timeout: math.MaxInt64}, "host "+name, func(ctx context.Context) (progress, error) {
		h, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: r.Old.GetId()})
		// The cluster gives a host up only once that is down, which is later than silent.
		patience, unforced := obstaclePatience, req.GetForce() && !h.GetDrainTarget().GetForce()
		if unforced {
			patience = downPatience
		}
		switch obstacles := h.GetDrainObstacles(); {
		case err != nil || h.GetReplicaCount() == 0:
		case h.GetDrainTarget().GetHostId() != r.By.GetId():
			a.Pending = command.Pending{}
			err = fail(exitRefused, "the replacement of host %s was stopped meanwhile", name).next("the same command goes on with what is left")
		case req.GetForce() && h.GetLastReportAt().AsTime().After(r.Old.GetLastReportAt().AsTime()):
			req.Force = false // the host is back
		case unforced && h.GetState() == tarnv1.HostState_HOST_STATE_DOWN:
			_, err = a.api.Hosts.ReplaceHost(ctx, req)
		case h.GetReplicaCount() < left:
			left, moved, moving = h.GetReplicaCount(), time.Now(), time.Now()
		case time.Since(moved) > c.Timeout:
			err = timedOut("host "+name, c.Timeout, drainProgress(h, total).text)
		case len(obstacles) < max(len(h.GetDrainBlockers()), 1): // a tree has many replicas, and one obstacle
			moving = time.Now()
		case time.Since(moving) > patience:
			a.Pending = command.Pending{}
			err = fail(exitRefused, "%s of host %s cannot move:\n  %s", command.Plural(len(obstacles), "replica"), name, command.PrintableLines(strings.Join(obstacles, "\n  "))).
				next("do what the lines above say, and repeat the command; `tarn host enable %s` stops the replacement", name)
		}
		return drainProgress(h, total), err
	})
}

// confirmKept asks before a live host is removed that keeps orphans or divergent copies. Without a terminal it needs
// --yes, which counts only for those that the plan has warned of. It reports whether a person has agreed.
func (c *hostReplace) confirmKept(ctx context.Context, a *app, old *tarnv1.Host) (agreed bool, _ error) {
	if err := a.awaitOrphanList(ctx, old); err != nil {
		return false, err
	}
	kept, err := a.warnOfForgotten(ctx, old.GetId(), old.GetName())
	switch {
	case err != nil || kept == 0 || c.Yes && kept <= c.planned:
		return false, err
	case a.WillAsk(c.Yes):
		return true, a.Confirm(ctx, false, "The replicas have moved. This removes the host; those datasets stay on its disks.")
	}
	return false, fail(exitRefused, "the replicas have moved, but host %s is not removed while it keeps those datasets", old.GetName()).
		next("save or purge them; `tarn host replace %s --to %s --yes` removes the host all the same", old.GetName(), c.By)
}

// awaitOrphanList waits until an emptied host has looked for orphans, or is down.
func (a *app) awaitOrphanList(ctx context.Context, old *tarnv1.Host) error {
	return a.await(ctx, waitFlags{Timeout: 15 * time.Minute}, "host "+old.GetName(), func(ctx context.Context) (progress, error) {
		found, err := a.api.Replicas.ListUnknownReplicas(ctx, &tarnv1.ListUnknownReplicasRequest{})
		if err != nil || !slices.Contains(found.GetSilentHosts(), old.GetName()) {
			return progress{done: true}, err
		}
		h, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: old.GetId()})
		return progress{done: h.GetState() == tarnv1.HostState_HOST_STATE_DOWN, text: "it looks for datasets that it has kept"}, err
	})
}

// removeNodeOf removes the control-plane node on the machine of host h if a takeover has excluded that
// node. If member is set, it also removes a node that is still a Raft member.
func (a *app) removeNodeOf(ctx context.Context, h *tarnv1.Host, member bool) error {
	s, err := a.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
	id := ""
	if other := s.GetNode().GetOther(); other.GetSaidOffAt() != nil && machine.Has(h, other.GetAddress()) {
		id = other.GetId()
	}
	for _, m := range s.GetRaftServers() {
		if member && machine.Has(h, m.GetAddress()) {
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
	copies, err := workflow.ReplicasOn(ctx, a.api, h)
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
	for _, r := range slices.DeleteFunc(slices.Clone(replicas), func(r *tarnv1.Replica) bool { return !isActive(r) || r.GetManagedFrom() == "" }) {
		if s, _ := a.share(ctx, r.GetShareId()); extraspec.IsBackup(s.GetExtraSpecs()) {
			return fail(exitRefused, "host %s is down, and is the source of a backup", c.Host).next("%s", display.LostSource(cmp.Or(s.GetGroupId(), s.GetId())))
		}
	}
	what := command.Plural(len(replicas), "replica")
	switch {
	case slices.ContainsFunc(replicas, func(r *tarnv1.Replica) bool { return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE }):
		return fail(exitRefused, "host %s is down, and has active replicas", c.Host).next("`tarn host failover %s` takes their shares over", c.Host)
	case !c.Yes && !a.WillAsk(false):
		return fail(exitRefused, "host %s is down, and has %s", c.Host, what).
			next("`tarn host replace %s --to HOST` makes them anew; `tarn host remove %[1]s --yes` goes on without them", c.Host)
	}
	return a.Announce(ctx, c.Yes, "Host %s is down. This forgets its %s, and makes no new ones. If a takeover has excluded its control-plane node, "+
		"that is removed, too.", c.Host, what)
}
