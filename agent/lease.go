package agent

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/lease"
	"tarn/controlplane/client"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// hostLease is the host's lease, with the dead-man that ends service at its end.
type hostLease struct {
	*lease.Keeper
	cfg     Config
	deadman *lease.Deadman // nil: nothing enforces the lease
	workers *workers
	actions *prometheus.CounterVec
	saved   *savedRights
	// resumed are the assignments of the rights that the agent before has left.
	resumed []*tarnv1.Assignment
}

func newHostLease(cfg Config, control *controlLink, workers *workers, live *liveness, clones *cloneGuard, counters *metrics.Agent, news signal) (*hostLease, error) {
	l := &hostLease{cfg: cfg, workers: workers, actions: counters.FenceActions}
	guard, err := l.openDeadman(news)
	if err != nil {
		return nil, err
	}
	l.Keeper, err = lease.NewKeeper(lease.Config{
		HostID: control.host, SessionID: control.session, Renewer: renewer{control, l}, Guard: guard,
		Every: cfg.Lease.Renew, Margin: cfg.Lease.Margin, Logger: cfg.Logger,
		Beat: live.beat, AnotherLife: clones.supersede,
		Renewed: func(result string) {
			counters.LeaseRenewals.WithLabelValues(result).Inc()
			l.saved.changed.send()
		},
		Moved: func(gained, lost int) {
			counters.LeaseTransitions.WithLabelValues("gained").Add(float64(gained))
			counters.LeaseTransitions.WithLabelValues("lost").Add(float64(lost))
		},
	})
	l.saved = &savedRights{
		dir: filepath.Join(cfg.DataDir, rightsDir), machine: cfg.Machine, keeper: l.Keeper, workers: workers,
		changed: make(signal, 1), log: cfg.Logger, files: map[string]*tarnv1.Assignment{},
	}
	if err == nil && !clones.superseded() {
		l.resumed, err = l.saved.load(l.deadman)
	}
	return l, err
}

// renewer asks the control plane for leases.
type renewer struct {
	control *controlLink
	lease   *hostLease
}

// RenewLease implements lease.Renewer.
func (r renewer) RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	registered := r.control.registered.Load() != 0
	resp, err := r.control.RenewLease(ctx, req)
	if registered {
		r.lease.heed(ctx, err)
	}
	return resp, err
}

// heed ends the standing rights if the control plane has turned this agent away: the host was
// removed or revoked, or another machine is registered as it.
func (l *hostLease) heed(ctx context.Context, err error) {
	if _, follower := client.Detail[*tarnv1.NotLeader](err); follower || !connect.IsWireError(err) {
		return
	}
	_, revoked := client.Detail[*tarnv1.IdentityRevoked](err)
	if code := connect.CodeOf(err); code == connect.CodeFailedPrecondition || code == connect.CodeNotFound || revoked {
		l.EndStanding(ctx)
		l.saved.changed.send()
	}
}

// covers reports that a dataset may be written now.
func (l *hostLease) covers(dataset string) bool {
	r, ok := l.Right(path.Base(dataset))
	return ok && r.Target.Dataset == dataset && l.Held(r.ShareID, r.ReplicaID, r.Epoch)
}

// openDeadman prepares the dead-man, if there is to be one.
func (l *hostLease) openDeadman(news signal) (guard lease.Guard, err error) {
	if len(l.cfg.DeadmanCommand) == 0 && l.cfg.Helper.Socket == "" {
		l.cfg.Logger.Warn("no dead-man helper: the end of a lease proves nothing, forced promotions need an operator's word")
		return nil, nil
	}
	// A helper with root's rights goes by its own configuration.
	if l.cfg.Helper.Socket == "" {
		if err := lease.Configure(l.cfg.DataDir, l.cfg.Fence.backing()); err != nil {
			return nil, err
		}
	}
	l.deadman, err = lease.NewDeadman(lease.DeadmanConfig{
		Command: append(slices.Clone(l.cfg.DeadmanCommand), l.cfg.DataDir), Start: l.cfg.Helper.startDeadman(),
		Fenced: l.fenced, Changed: news.send, Logger: l.cfg.Logger,
	})
	return l.deadman, err
}

// fenced hears what the dead-man did: the worker has to look again.
func (l *hostLease) fenced(target lease.Target, err error) {
	l.count("deadman", err)
	l.cfg.Logger.Warn("dead-man acted at the end of a lease", "dataset", target.Dataset, "err", err)
	l.workers.recheck(target.Dataset)
}

// count counts an action that ended a right to write, or should have.
func (l *hostLease) count(action string, err error) {
	l.actions.WithLabelValues(action, result(err)).Inc()
}

// follow asks for the right to write the shares that this host is to own, and for no other.
func (l *hostLease) follow(assignments []*tarnv1.Assignment) { l.Want(l.wanted(assignments)) }

// wanted returns the rights to write that assignments need.
func (l *hostLease) wanted(assignments []*tarnv1.Assignment) []lease.Share {
	shares := make([]lease.Share, 0, len(assignments))
	for _, as := range assignments {
		if _, here := l.cfg.pool(as.GetPool()); here && as.GetRole() == tarnv1.Role_ROLE_ACTIVE {
			shares = append(shares, lease.Share{ShareID: as.GetShareId(), ReplicaID: as.GetReplicaId(), Epoch: as.GetEpoch(), Target: l.target(as)})
		}
	}
	return shares
}

// harmless lets the dead-man forget a replica that cannot be written here any more.
func (l *hostLease) harmless(as *tarnv1.Assignment) { l.Settled(l.target(as)) }

// target is what has to be fenced when the right to write as ends, as a dead-man knows it.
func (l *hostLease) target(as *tarnv1.Assignment) lease.Target {
	t := lease.Target{Engine: l.cfg.Storage, Dataset: l.cfg.dataset(as)}
	if pool, _ := l.cfg.pool(as.GetPool()); l.cfg.Storage == StorageDir {
		t.Engine, t.PoolDir = "", filepath.Clean(pool.Path)
	}
	return t
}

// mayServe tells the embedded NFS server whether a request may be answered now. It is
// asked at the clock's word before and after each one, so that an agent that was
// stopped serves nothing when it goes on; with other servers the dead-man sees to it.
func (l *hostLease) mayServe(mountpoint string, readOnly bool) bool {
	as := l.workers.mountedAt(mountpoint)
	switch as.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return l.Held(as.GetShareId(), as.GetReplicaId(), as.GetEpoch())
	case tarnv1.Role_ROLE_SECONDARY:
		return readOnly
	}
	return false
}

// class is what is to end a lease here.
func (l *hostLease) class() tarnv1.FenceClass {
	if l.deadman == nil {
		return tarnv1.FenceClass_FENCE_CLASS_NONE
	}
	return cmp.Or(map[string]tarnv1.FenceClass{
		classWatchdog: tarnv1.FenceClass_FENCE_CLASS_WATCHDOG, classKernel: tarnv1.FenceClass_FENCE_CLASS_KERNEL, classHelper: tarnv1.FenceClass_FENCE_CLASS_HELPER,
	}[l.cfg.Fence.Class], tarnv1.FenceClass_FENCE_CLASS_NONE)
}

// enforcedBy is what ends it now, and why that is less than configured: nothing while no
// helper is up, so that the silence of the host proves nothing; the helper alone while
// what is behind it does not work.
func (l *hostLease) enforcedBy() (tarnv1.FenceClass, string) {
	class := l.class()
	switch {
	case class == tarnv1.FenceClass_FENCE_CLASS_NONE:
		return class, ""
	case !l.deadman.Up():
		return tarnv1.FenceClass_FENCE_CLASS_NONE, "the dead-man's helper process is not up"
	case l.deadman.Trouble() != "":
		return min(class, tarnv1.FenceClass_FENCE_CLASS_HELPER), l.deadman.Trouble()
	case class == tarnv1.FenceClass_FENCE_CLASS_WATCHDOG && late(l.cfg.Fence.WatchdogTimeout, l.Grace()) != "":
		return tarnv1.FenceClass_FENCE_CLASS_HELPER, late(l.cfg.Fence.WatchdogTimeout, l.Grace())
	}
	return class, ""
}

// late says why a watchdog may bite when the control plane has stopped waiting. When its
// helper dies, the kernel closes the device, which feeds it once more: the reset can come one
// timeout after the lease's end. A grace of 0 is not known.
func late(timeout, grace time.Duration) string {
	if grace == 0 || timeout <= grace {
		return ""
	}
	return fmt.Sprintf("fence.watchdog_timeout is %s, and the control plane waits for %s after a lease: shorten it, or give the control-plane nodes a longer lease.wait", timeout, grace)
}
