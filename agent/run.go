package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/export"
	"tarn/controlplane/identity"
	"tarn/metrics"
)

// retireTimeout bounds the unmounting at the end; the dead-man does what is left.
const retireTimeout = 10 * time.Second

// ErrStillMounted says that an agent has ended without unmounting all its active replicas.
var ErrStillMounted = errors.New("unmount before the end")

// ErrRestart, as the cause of the end of Run's context, says that another agent follows at once.
// Shares then stay served, until their leases end.
var ErrRestart = errors.New("the agent is started again")

// Run takes part in the cluster until ctx ends. Then the workers stop, what this
// host serves for writing is unmounted, and the storage is closed; demotion is
// not for an agent to decide. It returns nil after a clean end. When another life of the
// host goes on, work ends at once, and the agent stays to say so until ctx ends.
func (a *Agent) Run(ctx context.Context) error {
	defer a.control.client.Close()
	// What must outlive the work: streams to others, metrics, the dead-man.
	lasting, stopLasting := context.WithCancel(context.WithoutCancel(ctx))
	defer stopLasting()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	services, lasting := errgroup.WithContext(lasting)
	context.AfterFunc(lasting, stop)
	a.services(lasting, services)
	err := a.live(ctx, lasting, services)
	err = errors.Join(err, a.end(errors.Is(context.Cause(ctx), ErrRestart)))
	stopLasting()
	err = errors.Join(err, services.Wait())
	return errors.Join(err, a.storage.Close())
}

// live works and serves other hosts, until ctx ends or another life of this host goes on.
func (a *Agent) live(ctx, lasting context.Context, services *errgroup.Group) error {
	working, stop := a.clones.untilSuperseded(ctx)
	defer stop()
	if a.clones.superseded() {
		if err := ended(ctx, a.begin(ctx)); err != nil {
			a.cfg.Logger.Error("what an earlier run served could not be taken over", "err", err)
		}
		a.guard(lasting, services)
		return a.stayAside(ctx)
	}
	serving, hide := context.WithCancel(lasting)
	context.AfterFunc(lasting, hide)
	a.serveOthers(serving, services)
	err := ended(working, a.begin(working))
	if err == nil {
		a.guard(lasting, services)
		err = a.work(working)
	}
	if err != nil || !a.clones.superseded() {
		return err
	}
	hide()
	return a.stayAside(ctx)
}

// services run from before the first worker until after the last.
func (a *Agent) services(ctx context.Context, group *errgroup.Group) {
	admin := metrics.Admin{
		Addr: a.cfg.Admin.Listen, Listener: a.cfg.AdminSocket, Gatherer: a.registry, Ready: a.Ready, Pprof: a.cfg.Admin.Pprof,
		Admit: identity.NewAdmission(identity.AdminLimits()).Listener,
	}
	group.Go(func() error { return admin.Run(ctx) })
	group.Go(func() error { return a.exports.Run(ctx) })
	if a.renewer != nil {
		group.Go(func() error { return a.renewer.Run(ctx) })
	}
}

// guard runs the dead-man. It begins when nothing is writable without a right: its first helper
// says that there is nothing else to guard, and what backed an earlier one, which may be dead, lets go.
func (a *Agent) guard(ctx context.Context, group *errgroup.Group) {
	if a.lease.deadman != nil {
		group.Go(func() error { return a.lease.deadman.Run(ctx) })
	}
}

// serveOthers is what other hosts see of this one; it runs as long.
func (a *Agent) serveOthers(ctx context.Context, group *errgroup.Group) {
	group.Go(func() error { return a.streams.Run(ctx) })
	if a.ring != nil {
		group.Go(func() error { return ended(ctx, a.ring.ring.Run(ctx)) })
	}
}

// begin makes sure that nothing is writable without a right.
func (a *Agent) begin(ctx context.Context) error {
	if here, ok := a.exports.(export.Recorder); ok {
		if err := export.Succeed(ctx, a.cfg.DataDir, here); err != nil {
			return err
		}
	}
	a.pools.Look(ctx)
	return nil
}

// work is the agent's life: it follows the control plane.
func (a *Agent) work(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	a.workers.begin(ctx)
	group.Go(func() error {
		return runAll(ctx, a.lease.Run, a.lease.saved.run, a.streams.feed.Run, a.pools.Run, a.nfs.run, a.renewAddresses)
	})
	group.Go(func() error {
		if err := a.follower.begin(ctx, a.cfg.Lease.Renew); err != nil {
			return ended(ctx, err)
		}
		return runAll(ctx, a.follower.host.Run, a.reporter.Run, a.follower.Run)
	})
	err := group.Wait()
	// Only now, when nobody starts workers any more, can their end be awaited.
	a.workers.wait()
	return err
}

// end leaves the shares to the next agent, or takes them out of reach. Without a dead-man nothing
// would end their leases if that agent did not come.
func (a *Agent) end(restart bool) error {
	a.lease.Release()
	restart = restart && a.lease.deadman != nil && !a.clones.superseded()
	err := a.lease.saved.save(restart)
	if restart && err == nil {
		return nil
	}
	return errors.Join(err, a.retire())
}

// retire ends what clients can write. The dead-man keeps what could not be
// unmounted, until its deadline.
func (a *Agent) retire() error {
	ctx, cancel := context.WithTimeout(context.Background(), retireTimeout)
	defer cancel()
	err := a.pools.orphans.Quiesce(ctx, a.pools.Present()...)
	a.lease.count("retire", err)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrStillMounted, err)
	}
	for _, as := range a.workers.assignments() {
		a.lease.harmless(as)
	}
	return nil
}
