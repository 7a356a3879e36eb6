package agent

import (
	"context"
	"fmt"
	"time"

	"tarn/agent/conf"
	"tarn/agent/home"
	"tarn/agent/hostparts"
	"tarn/agent/inventory"
	"tarn/agent/keys"
	"tarn/agent/lease"
	"tarn/agent/offsite"
	"tarn/agent/replicate"
	"tarn/agent/retention"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// workerFactory creates the workers of replicas, and forwards their reports and metrics.
type workerFactory struct {
	lent     lentStates
	common   replicate.Config // configuration shared by all workers
	storage  *hostStorage
	pools    *hostPools
	mirrors  *mirrors
	lease    *hostLease
	nfs      *nfsServer
	reports  *reports
	counters *metrics.Agent
	offsite  *offsiteHost // nil unless the host is off-site
	order    exportOrder
	turns    offsite.Turns
	// These limit how many endpoints are created, and how many replicas are deleted, at once.
	slots, deletions slots
}

// newWorkerFactory builds the workers' common configuration from the agent's other components.
func newWorkerFactory(cfg Config, storage *hostStorage, places home.Places, exports hostparts.Exporter, m *mirrors, l *hostLease, p *hostPools, s *streams, nfs *nfsServer, r *reports, counters *metrics.Agent) (f *workerFactory, err error) {
	f = &workerFactory{storage: storage, mirrors: m, pools: p, lease: l, nfs: nfs, reports: r, counters: counters, order: exportOrder{workers: l.workers}}
	f.turns.Dir, f.turns.Size, f.turns.Assigned = cfg.PaceDir(), l.workers.groupSize, l.workers.assignments
	f.slots, f.deletions = make(slots, endpointsAtOnce), make(slots, deletionsAtOnce)
	f.common = replicate.Config{
		Base: cfg.Base, Engine: storage, Sender: storage, Source: s.peers.client, Feed: s.feed, Board: p.board, Clocks: p.clocks,
		PaceDeletion: f.deletions.take, Places: places, Assigned: l.workers.datasetOf, Unprivileged: cfg.Helper.Socket != "", Targets: hostparts.OpenTargets(cfg),
		Damage: p.damageOf, Exports: exports, Publish: f.publish, Stopped: f.lease.stopped, Pause: f.pause, Settle: s.server.Settle, Hooks: f.hooks(), Logger: cfg.Logger,
		Users: hostparts.NewUsers(cfg).Of, Containers: containers{cfg, l.workers}.unbound,
	}
	if host, ok := storage.Storage.(*zfs.Host); ok && cfg.Helper.Socket != "" {
		f.common.CheckClone = host.CheckClone
	}
	if cfg.Storage != conf.StorageDir { // storage "dir" cannot encrypt
		f.common.Keys, err = keys.Open(cfg.Encryption.KeyDir)
	}
	return f, err
}

// make implements factory.
func (f *workerFactory) make(as *tarnv1.Assignment) (driver, error) {
	cadence := f.pools.cadences[as.GetPool()]
	if cadence == nil {
		return nil, fmt.Errorf("host has no pool %q", as.GetPool())
	}
	// No worker may use a pool before its base dataset exists with the right properties.
	if err := f.pools.Unprepared(as.GetPool()); err != nil {
		return nil, err
	}
	able := f.storage.able.Load()
	if able == nil {
		return nil, fmt.Errorf("what the storage can do is not known yet: %w", zfs.ErrPoolUnavailable)
	}
	f.counters.Follow(as.GetShareId())
	if as.GetOffsite().GetLentGuid() != 0 {
		return &lender{storage: f.storage, board: f.pools.board, publish: f.reports.publish, wake: make(signal, 1), lent: &f.lent}, nil
	}
	c := f.common
	c.ReplicaID, c.ShareID, c.Pool = as.GetReplicaId(), as.GetShareId(), as.GetPool()
	c.Cadence, c.Inventory, c.Lease = cadence, f.pools.inventories[as.GetPool()], ownLease{f.lease.Keeper, as.GetReplicaId()}
	c.Exports = leasedExports{c.Exports, f.slots, &f.order, f.lease, &f.nfs.clients, as.GetShareId(), as.GetReplicaId()}
	c.Lacks, c.Can, c.Crowded = replicate.LacksOf(*able), able.StreamFlags(), f.pools.rooms[as.GetPool()].Crowded
	c.Team, c.PoolEncrypts = f.order.teamOf(as), f.pools.keys.of(as.GetPool()).encrypts
	c.Pace, c.PoolGUID = f.turns.Pace(as.GetPool()), f.pools.Prepared(as.GetPool())
	if f.offsite != nil {
		c.Hold = func() retention.Hold { return f.offsite.Hold(as.GetReplicaId()) }
	}
	c.AwaitParents, c.AwaitGroup, c.Lent = f.lease.workers.awaitParents, f.lease.workers.awaitGroup, f.lent.all
	c.MembersMounted = f.lease.workers.membersMounted
	c.Place, c.Lacks.MountProperties = f.lease.cfg.Place(as), f.lease.cfg.Storage == conf.StorageDir
	switch {
	case inventory.AssignedKind(as) != "":
		c.Targets = nil // no program is bound to a backup
	case as.GetRole() == tarnv1.Role_ROLE_DELETING:
		c.Exports = f.mirrors.stopping(c.Exports)
	case as.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE:
		c.Targets = nil // its files are reached only through NFS
		return f.mirrors.newReplica(as, c, f.lease, &f.nfs.clients)
	}
	worker, err := replicate.NewWorker(c)
	return plainDriver{worker}, err
}

func (f *workerFactory) pause(ctx context.Context, replicaID string) error {
	if _, worker := f.lease.workers.find(replicaID); worker != nil {
		return worker.Pause(ctx)
	}
	return nil
}

// ownLease is the lease as one worker sees it: Changed fires only for that worker's replica. On a host
// with a thousand shares, a new lease must not wake all the other workers.
type ownLease struct {
	*lease.Keeper
	replicaID string
}

// Changed implements replicate.Lease.
func (l ownLease) Changed() <-chan struct{} { return l.Keeper.Changed(l.replicaID) }

// publish queues a worker's report for the control plane. If the report shows that the replica can no
// longer be written, it also releases the replica from the dead-man.
func (f *workerFactory) publish(r *tarnv1.ReplicaReport) {
	as := f.lease.workers.assignment(r.GetReplicaId())
	if as != nil && (replicate.Harmless(r) || droppedAddress(as, r)) {
		f.lease.markSettled(as)
	}
	if as.GetTree() != nil {
		f.lease.workers.regrouped.send()
	}
	f.reports.publish(f.nfs.addFailure(r))
}

// refused implements factory. It reports the replica with the error POOL_UNAVAILABLE.
func (f *workerFactory) refused(as *tarnv1.Assignment, err error) {
	f.reports.publish(&tarnv1.ReplicaReport{
		ReplicaId: as.GetReplicaId(), ShareId: as.GetShareId(), LagBytes: -1, DirtyBytes: -1,
		Error: &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, Message: err.Error(), Retrying: true},
	})
}

// failed implements factory.
func (f *workerFactory) failed() { f.counters.WorkerRestarts.WithLabelValues("error").Inc() }

// left implements factory. It drops the replica's lease state, reports and metrics.
func (f *workerFactory) left(as *tarnv1.Assignment) {
	f.lease.Forget(as.GetReplicaId())
	f.lease.saved.forget(as.GetReplicaId())
	f.order.forget(as.GetReplicaId())
	f.reports.forget(as.GetReplicaId())
	f.counters.Forget(as.GetShareId(), as.GetReplicaId())
}

func (f *workerFactory) hooks() replicate.Hooks {
	c := f.counters
	return replicate.Hooks{
		Step: func(share, replica, kind, result string) {
			c.Steps.WithLabelValues(share, replica, kind, result).Inc()
			f.reports.step(replica, result)
		},
		Phase: func(phase string, took time.Duration) { c.StepPhase.WithLabelValues(phase).Observe(took.Seconds()) },
		Bytes: func(share, replica string, n int64) {
			c.TransferBytes.WithLabelValues(share, replica, "receive").Add(float64(n))
		},
		Discarded: func(reason string, n int64) { c.ResumeDiscarded.WithLabelValues(reason).Add(float64(n)) },
		Error: func(code tarnv1.ReplicaErrorCode) {
			c.StepErrors.WithLabelValues(label(code, "REPLICA_ERROR_CODE_")).Inc()
		},
		Fence:       f.lease.count,
		Holds:       f.reports.holds,
		Retained:    f.reports.retained,
		StaleHolds:  func(n int) { c.StaleHolds.WithLabelValues().Add(float64(n)) },
		Pruned:      func(side string, n int) { c.PruneDestroyed.WithLabelValues(side, "retention").Add(float64(n)) },
		PruneFailed: func(side, reason string) { c.PruneFailed.WithLabelValues(side, reason).Inc() },
		Diverged:    func(share string) { c.Divergences.WithLabelValues(share).Inc() },
	}
}
