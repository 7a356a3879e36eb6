package agent

import (
	"context"
	"fmt"
	"time"

	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/export"
	"tarn/agent/foreign"
	"tarn/agent/hostparts"
	"tarn/agent/inventory"
	"tarn/agent/keys"
	"tarn/agent/offsite"
	"tarn/agent/replicate"
	"tarn/agent/retention"
	"tarn/agent/rights"
	"tarn/agent/stream"
	"tarn/agent/verify"
	"tarn/agent/workers"
	"tarn/internal/loop"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// workerFactory creates the workers of replicas, and forwards their reports and metrics.
type workerFactory struct {
	factoryConfig
	common replicate.Config // configuration shared by all workers
	lent   workers.LentStates
	order  exportOrder
	// These limit how many endpoints are created, members join them, and replicas are deleted, at once.
	slots, joins, deletions slots
}

// factoryConfig has the parts of the agent that workers use.
type factoryConfig struct {
	cfg      Config
	storage  *hostStorage
	places   datasethome.Places
	binds    *foreign.Binds
	replicas *workers.Set
	// equip adds the parts of a worker's pool, or says why that cannot be used.
	equip   func(*replicate.Config) error
	lease   *rights.Holder
	exports hostparts.Exporter
	pauses  *exportPauses
	clients *connections
	mirrors *mirrors

	source  *stream.Client
	server  *stream.Server
	feed    *stream.Feed
	board   *stream.Board
	turns   *offsite.Turns
	traffic *verify.Traffic
	offsite *offsiteHost // nil unless the host is off-site

	reports    *reports
	addFailure func(*tarnv1.ReplicaReport) *tarnv1.ReplicaReport // of the NFS server
	survey     loop.Signal
	counters   *metrics.Agent
}

// newWorkerFactory builds the workers' common configuration from the agent's other components.
func newWorkerFactory(c factoryConfig) (f *workerFactory, err error) {
	f = &workerFactory{
		factoryConfig: c,
		order:         exportOrder{replicas: c.replicas},
		slots:         make(slots, endpointsAtOnce),
		joins:         make(slots, membersAtOnce),
		deletions:     make(slots, deletionsAtOnce),
	}
	f.common = f.commonConfig()
	if host, ok := c.storage.Storage.(*zfs.Host); ok && c.cfg.Helper.Socket != "" {
		f.common.CheckClone = host.CheckClone
	}
	if c.cfg.Export.Server == conf.ExportKernel {
		f.common.OnlyForeignExport = func(mountpoint string) bool {
			return export.OnlyForeign(hostparts.KernelConfig(c.cfg.Export), mountpoint)
		}
	}
	if c.cfg.Storage != conf.StorageDir { // storage "dir" cannot encrypt
		f.common.Keys, err = keys.Open(c.cfg.Encryption.KeyDir)
	}
	return f, err
}

func (f *workerFactory) commonConfig() replicate.Config {
	return replicate.Config{
		Base:         f.cfg.Base,
		Unprivileged: f.cfg.Helper.Socket != "",
		Engine:       f.storage,
		Places:       f.places,
		PaceDeletion: f.deletions.take,

		Sender: f.storage,
		Source: f.source,
		Feed:   f.feed,
		Board:  f.board,
		Settle: f.server.Settle,
		Lent:   f.lent.All,

		Targets:      hostparts.OpenTargets(f.cfg),
		Users:        hostparts.NewUsers(f.cfg).Of,
		Containers:   containers{f.cfg, f.replicas}.unbound,
		Binds:        f.binds.Tell,
		LockHolders:  f.lockHolders,
		Stopped:      f.lease.Stopped,
		ExportsPause: f.pauses.holds,

		Assigned:       f.replicas.DatasetOf,
		AwaitParents:   f.replicas.AwaitParents,
		AwaitGroup:     f.replicas.AwaitGroup,
		MembersMounted: f.replicas.MembersMounted,
		LocalAccess:    f.cfg.LocalAccess,
		LiesInMember:   f.replicas.LiesInMember,
		Pause:          f.pause,

		Publish: f.publish,
		Hooks:   f.hooks(),
		Logger:  f.cfg.Logger,
	}
}

// configOf returns the configuration of one replica's worker.
func (f *workerFactory) configOf(as *tarnv1.Assignment) (replicate.Config, error) {
	c := f.common
	c.ReplicaID, c.ShareID, c.Pool = as.GetReplicaId(), as.GetShareId(), as.GetPool()
	if err := f.equip(&c); err != nil {
		return c, err
	}
	able := f.storage.lastKnown()
	if able == nil {
		return c, fmt.Errorf("what the storage can do is not known yet: %w", zfs.ErrPoolUnavailable)
	}
	c.Can = able.StreamFlags()
	c.Lacks = replicate.LacksOf(*able)
	c.Lacks.MountProperties = f.cfg.Storage == conf.StorageDir
	c.Place = f.cfg.Layout().Place(as)
	c.Lease = ownLease{f.lease, c.ReplicaID}
	c.Exports = leasedExports{f.exports, f.slotsOf(as), &f.order, f.replicas, f.pauses.without(f.lease.End), f.clients, c.ShareID, c.ReplicaID}
	if f.cfg.Export.Server == conf.ExportGanesha {
		c.Cover = func(ctx context.Context, mountpoint string) error {
			f.order.noteExported(as.GetReplicaId()) // a cover, too, has to outlast the exports around it
			_, _, err := f.exports.Apply(ctx, mountpoint, &tarnv1.Exports{Cover: true}, true)
			return err
		}
	}
	if f.offsite != nil {
		c.Hold = func() retention.Hold { return f.offsite.Hold(as.GetReplicaId()) }
		c.Repeats = func(snapshot, earlier zfs.GUID) { f.offsite.ReplaceHead(as.GetReplicaId(), snapshot, earlier) }
	}
	return c, nil
}

// slotsOf returns the slots for the exports of a replica at its endpoint.
func (f *workerFactory) slotsOf(as *tarnv1.Assignment) slots {
	if as.GetMemberName() != "" {
		return f.joins
	}
	return f.slots
}

// Make implements workers.Factory.
func (f *workerFactory) Make(as *tarnv1.Assignment) (workers.Driver, error) {
	c, err := f.configOf(as)
	if err != nil {
		return nil, err
	}
	f.counters.Follow(as.GetShareId())
	if as.GetOffsite().GetLentGuid() != 0 {
		return f.lent.NewLender(f.storage, f.board, f.reports.publish), nil
	}
	c.Team = f.order.teamOf(as)
	c.Pace = f.turns.Pace(as.GetPool())
	switch {
	case inventory.AssignedKind(as) != "":
		c.Targets = nil // no program is bound to a backup
	case as.GetRole() == tarnv1.Role_ROLE_DELETING:
		c.Exports = f.mirrors.stopping(c.Exports)
	case as.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE:
		c.Targets = nil // its files are reached only through NFS
		return f.mirrors.newReplica(as, c, f.lease.End, f.clients)
	}
	worker, err := replicate.NewWorker(c)
	return workers.Plain(worker), err
}

func (f *workerFactory) pause(ctx context.Context, replicaID string) error {
	if worker := f.replicas.Worker(replicaID); worker != nil {
		return worker.Pause(ctx)
	}
	return nil
}

// ownLease is the lease as one worker sees it: Changed fires only for that worker's replica. On a host
// with a thousand shares, a new lease must not wake all the other workers.
type ownLease struct {
	lease     *rights.Holder
	replicaID string
}

// Held implements replicate.Lease.
func (l ownLease) Held(shareID, replicaID string, epoch uint64) bool {
	return l.lease.Held(shareID, replicaID, epoch)
}

// Changed implements replicate.Lease.
func (l ownLease) Changed() <-chan struct{} { return l.lease.Changed(l.replicaID) }

// publish queues a worker's report for the control plane. If the report shows that the replica can no
// longer be written, it also releases the replica from the dead-man.
func (f *workerFactory) publish(r *tarnv1.ReplicaReport) {
	as := f.replicas.Assignment(r.GetReplicaId())
	if as != nil && (replicate.Harmless(r) || droppedAddress(as, r)) {
		f.lease.MarkSettled(as)
	}
	if as.GetTree() != nil {
		f.survey.Send()
	}
	f.reports.publish(f.addFailure(r))
}

// Refused implements workers.Factory. It reports the replica with the error POOL_UNAVAILABLE.
func (f *workerFactory) Refused(as *tarnv1.Assignment, err error) {
	f.reports.publish(&tarnv1.ReplicaReport{
		ReplicaId: as.GetReplicaId(), ShareId: as.GetShareId(), LagBytes: -1, DirtyBytes: -1,
		Error: &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, Message: err.Error(), Retrying: true},
	})
}

// Failed implements workers.Factory.
func (f *workerFactory) Failed() { f.counters.WorkerRestarts.WithLabelValues("error").Inc() }

// Left implements workers.Factory. It drops the replica's lease state, reports and metrics.
func (f *workerFactory) Left(as *tarnv1.Assignment) {
	f.lease.Forget(as.GetReplicaId())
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
			f.traffic.Moved()
			c.TransferBytes.WithLabelValues(share, replica, "receive").Add(float64(n))
		},
		Discarded: func(reason string, n int64) { c.ResumeDiscarded.WithLabelValues(reason).Add(float64(n)) },
		Error: func(code tarnv1.ReplicaErrorCode) {
			c.StepErrors.WithLabelValues(label(code, "REPLICA_ERROR_CODE_")).Inc()
		},
		Fence:       c.CountFence,
		Holds:       f.reports.holds,
		Retained:    f.reports.retained,
		StaleHolds:  func(n int) { c.StaleHolds.WithLabelValues().Add(float64(n)) },
		Pruned:      func(side string, n int) { c.PruneDestroyed.WithLabelValues(side, "retention").Add(float64(n)) },
		PruneFailed: func(side, reason string) { c.PruneFailed.WithLabelValues(side, reason).Inc() },
		Diverged:    func(share string) { c.Divergences.WithLabelValues(share).Inc() },
	}
}
