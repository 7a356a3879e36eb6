package agent

import (
	"context"
	"time"

	"tarn/agent/assignments"
	"tarn/agent/conf"
	"tarn/agent/export"
	"tarn/agent/hostparts"
	"tarn/agent/inquiry"
	"tarn/agent/offsite"
	"tarn/agent/rights"
	"tarn/agent/ring"
	"tarn/agent/stream"
	"tarn/agent/treewatch"
	"tarn/agent/workers"
	"tarn/internal/loop"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// assemble is the diagram of the daemon. Each part uses only parts above it; signals and poolLost lead downwards.
func (a *Agent) assemble() (err error) {
	// The replicas of this host, and their state.
	a.workers = workers.NewSet(a.cfg.Layout())
	a.nfs = newNFSServer(a.cfg, a.workers, a.wake.report)
	a.pauses = &exportPauses{layout: a.cfg.Layout(), replicas: a.workers, wholeTrees: a.cfg.Export.Server == conf.ExportGanesha, counts: map[string]int{}}
	a.reports = newReports(a.nfs.report, a.wake.report)
	exports := func() hostparts.Exporter { return a.exports } // root calls it only for a replica that is served
	if a.places, err = openPlaces(a.cfg, a.storage.Storage, a.workers, exports); err != nil {
		return err
	}
	a.ways, a.binds = newWays(a.cfg, a.places, a.workers)

	// The rights to destroy and to write.
	if a.offsite, err = newOffsiteHost(a.cfg, a.peers, a.workers); err != nil {
		return err
	}
	var former []*tarnv1.Assignment
	a.saved, former = assignments.OpenSaved(a.cfg.DataDir, a.workers, a.reports.resend, a.cfg.Logger)
	if a.lease, err = a.newLease(former); err != nil {
		return err
	}

	// The clients.
	if a.exports, err = newExporter(a.cfg, a.lease.MayServe); err != nil {
		return err
	}
	if a.mirrors, err = newMirrors(a.cfg, a.storage, a.peers.relay); err != nil {
		return err
	}

	// The work on whole pools and trees.
	a.board = stream.NewBoard()
	if a.pools, err = a.newPools(); err != nil {
		return err
	}
	a.trees = a.newSurveys()

	// The other hosts.
	a.feed, err = stream.NewFeed(stream.FeedConfig{Client: a.peers.client, Pledge: a.lease.Pledge, Logger: a.cfg.Logger})
	if err != nil {
		return err
	}
	if a.streams, err = a.newStreams(); err != nil {
		return err
	}
	if a.ring, err = a.newRing(); err != nil {
		return err
	}
	a.turns = &offsite.Turns{Dir: a.cfg.PaceDir(), Size: a.workers.GroupSize, Assigned: a.workers.Assignments, Logger: a.cfg.Logger}
	a.ports = &nfsPorts{dial: a.cfg.Dial, assignments: a.workers.Assignments}

	// A worker for each replica.
	f, err := a.newFactory()
	if err != nil {
		return err
	}
	a.supervisor = workers.NewSupervisor(a.workers, f, a.wake.assigned, a.wake.sweep.Send, a.cfg.Logger)

	// The control plane: assignments come in, and reports go out.
	if a.renewer, err = a.peers.newRenewer(a.cfg, a.lease.NoteEndedRenewal); err != nil {
		return err
	}
	a.registration = a.newRegistration()
	a.follower = a.newFollower()
	a.reporter = a.newReporter()
	metrics.RegisterLocal(a.registry, a.local)
	return nil
}

// signals wake the loops of the daemon, so that the sender need not know them.
type signals struct {
	report   loop.Signal
	register loop.Signal
	sweep    loop.Signal // for orphans
	survey   loop.Signal // of trees
	names    loop.Signal // of shares, for `tarn mark`
}

func newSignals() signals {
	return signals{
		report:   loop.NewSignal(),
		register: loop.NewSignal(),
		sweep:    loop.NewSignal(),
		survey:   loop.NewSignal(),
		names:    loop.NewSignal(),
	}
}

// assigned wakes the loops that depend on the assignments.
func (s signals) assigned() {
	s.survey.Send()
	s.names.Send()
	s.sweep.Send()
}

// poolsMoved wakes the loops that depend on which pools are usable.
func (s signals) poolsMoved() {
	s.sweep.Send()
	s.report.Send()
	s.register.Send()
}

// poolLost closes the one circle among the parts: the pools ask the lease which datasets may stay mounted, and so are
// made after it. The lease calls poolLost only while it runs.
func (a *Agent) poolLost(name string) bool { return a.pools.lost(name) }

func (a *Agent) newLease(former []*tarnv1.Assignment) (*rights.Holder, error) {
	return rights.Open(rights.Config{
		Host: rights.Settings{
			Layout: a.cfg.Layout(), DataDir: a.cfg.DataDir, Machine: a.cfg.Machine, Clock: a.cfg.Clock,
			Lease: a.cfg.Lease, Logger: a.cfg.Logger, Fence: a.cfg.Fence, Helper: a.cfg.Helper,
			DeadmanCommand: a.cfg.DeadmanCommand, ConnectDeadman: a.cfg.ConnectDeadman,
			Interfaces: a.cfg.Interfaces, ExportHost: a.cfg.ExportHost, ExportListen: a.cfg.Export.Listen,
		},
		HostID:     a.control.host,
		SessionID:  a.control.session,
		Renewer:    a.control,
		Registered: a.control.isRegistered,
		Replicas:   a.workers,
		Former:     former,
		PoolLost:   a.poolLost,
		Superseded: a.clones.Superseded(),
		Supersede:  a.clones.Supersede,
		Resend:     a.reports.resend,
		Changed:    a.wake.report.Send,
		Beat:       a.liveness.beat,
		Counters:   a.counters,
	})
}

func (a *Agent) newPools() (*hostPools, error) {
	return newHostPools(poolsConfig{
		traffic:   &a.traffic,
		host:      a.cfg,
		storage:   a.storage,
		places:    a.places,
		binds:     a.binds,
		board:     a.board,
		replicas:  a.workers,
		exports:   a.exports,
		unexports: a.mirrors.stopping(a.exports),
		leased:    a.lease.Covers,
		entitled:  a.lease.Entitled,
		sweep:     a.wake.sweep,
		report:    a.wake.report.Send,
		moved:     a.wake.poolsMoved,
		counters:  a.counters,
	})
}

func (a *Agent) newSurveys() *treewatch.Trees {
	var exports *export.KernelConfig
	if hostparts.HasPaths(a.cfg) && a.cfg.Export.Server == conf.ExportKernel {
		exports = new(hostparts.KernelConfig(a.cfg.Export))
	}
	return treewatch.New(treewatch.Config{
		Layout:        a.cfg.Layout(),
		KernelExports: exports,
		Logger:        a.cfg.Logger,
		Storage:       a.storage.Storage,
		Replicas:      a.workers,
		Places:        a.places,
		PoolOf:        a.pools.inventoryOf,
		Wake:          a.wake.survey,
	})
}

func (a *Agent) newStreams() (*streams, error) {
	return newStreams(streamsConfig{
		traffic:   &a.traffic,
		cfg:       a.cfg,
		peers:     a.peers,
		client:    a.peers.client,
		relay:     a.peers.relay,
		storage:   a.storage,
		board:     a.board,
		tickets:   a.lease.Tickets(),
		authorize: a.lease.Authorize,
		callers:   a.workers.Callers,
		live:      a.liveness,
		counters:  a.counters,
	})
}

func (a *Agent) newRing() (*ring.Member, error) {
	return ring.New(ring.Config{
		Gossip:        a.cfg.Gossip,
		Zone:          a.cfg.AvailabilityZone,
		StreamAddress: a.cfg.Advertise,
		Pools:         len(a.cfg.Pools),
		Locate:        func(ctx context.Context) string { return ringHost(ctx, a.cfg) },
		Logger:        a.cfg.Logger,
		HostID:        a.control.host,
		Cluster:       a.peers.cluster(),
		Revoked:       a.peers.Check,
		Learn:         a.control.learn,
		Capabilities:  func(ctx context.Context) map[string]string { return a.storage.features(ctx, a.cfg) },
		Report:        a.wake.report.Send,
		Registry:      a.registry,
		Counters:      a.counters,
	})
}

func (a *Agent) newFactory() (*workerFactory, error) {
	return newWorkerFactory(factoryConfig{
		cfg:      a.cfg,
		storage:  a.storage,
		places:   a.places,
		replicas: a.workers,
		binds:    a.binds,
		equip:    a.pools.equip,
		lease:    a.lease,
		exports:  a.exports,
		pauses:   a.pauses,
		clients:  &a.clients,
		mirrors:  a.mirrors,

		source:  a.peers.client,
		server:  a.streams.server,
		feed:    a.feed,
		board:   a.board,
		turns:   a.turns,
		traffic: &a.traffic,
		offsite: a.offsite,

		reports:    a.reports,
		addFailure: a.nfs.addFailure,
		survey:     a.wake.survey,
		counters:   a.counters,
	})
}

func (a *Agent) newRegistration() *registration {
	return &registration{
		cfg:     a.cfg,
		control: a.control,
		storage: a.storage,
		lease:   a.lease,
		pools:   a.pools,
		revoke:  a.peers.revoke,
		again:   a.wake.register,
		ring:    a.ring,
		held:    a.held,
		able:    a.counters.StorageCapability,
		exports: exportFeatures(a.cfg.Export.Server),
		server:  a.exports,
		mirrors: a.mirrors,
	}
}

func (a *Agent) newFollower() *follower {
	return &follower{
		control:         a.control,
		times:           a.cfg.Lease,
		certificateEnds: a.peers.certificateEnds,
		registerHost:    a.registration.register,
		registerAgain:   a.wake.register,
		live:            a.liveness,
		log:             a.cfg.Logger,

		offsite:       a.offsite,
		lease:         a.lease,
		expectReports: a.reports.expect,
		wantPurges:    a.pools.wantPurges,
		workers:       a.supervisor,
		saved:         a.saved,
		countReplicas: a.held.assigned,
	}
}

func (a *Agent) newReporter() *reporter {
	return &reporter{
		cfg:         a.cfg,
		control:     a.control,
		replicas:    a.workers,
		lease:       a.lease,
		pools:       a.pools,
		peers:       a.peers,
		ring:        a.ring,
		inquiries:   inquiry.NewQueue(a.newExaminer().Answer, a.wake.report),
		reports:     a.reports,
		news:        a.wake.report,
		newLeader:   loop.NewSignal(),
		live:        a.liveness,
		clients:     &a.clients,
		closedPorts: a.ports.closed,
		nfs:         a.nfs,
		ways:        a.ways,
		offsite:     a.offsite,
		saved:       a.saved,
	}
}

func (a *Agent) newExaminer() *inquiry.Examiner {
	return &inquiry.Examiner{
		Layout:            a.cfg.Layout(),
		Export:            a.cfg.Export,
		Helper:            a.cfg.Helper,
		OffsiteDir:        a.cfg.OffsiteDir(),
		Hold:              time.Duration(a.cfg.Offsite.Hold),
		HasPaths:          hostparts.HasPaths(a.cfg),
		OpenBy:            hostparts.NewUsers(a.cfg).Local,
		Targets:           hostparts.OpenTargets(a.cfg),
		Storage:           a.storage,
		Replicas:          a.workers,
		Places:            a.places,
		PoolOf:            a.pools.inventoryOf,
		PreviewTree:       a.trees.Preview,
		TreeCandidates:    a.trees.Candidates,
		UnboundContainers: containers{a.cfg, a.workers}.unbound,
	}
}
