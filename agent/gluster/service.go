package gluster

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/endpoint"
	"tarn/agent/export"
	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

// runServiceHead serves the service address until ctx ends, the address changes or the head dies. The
// head starts even without a lease, so that the address can follow the lease at once.
func (r *replica) runServiceHead(ctx context.Context) (err error) {
	var service *tarnv1.Endpoint
	r.update(func() { service = r.want.GetExports().GetService(); r.service = service })
	ctx, cancel := r.while(ctx, func() bool { return proto.Equal(service, r.want.GetExports().GetService()) })
	defer cancel()
	var c *client
	defer func() {
		if c != nil {
			r.release(partService, c)
			if crash := c.crash.Load(); crash != nil {
				err = *crash
			}
		}
		failed := removeEndpoints(context.WithoutCancel(ctx), r.dir)
		r.update(func() { r.service, r.addressUp, r.visitors = nil, false, nil })
		if ctx.Err() != nil {
			err = nil
		}
		err = errors.Join(err, failed)
	}()
	life, end := context.WithCancelCause(ctx)
	defer end(nil)
	host, err := endpoint.NewHost(stubServer{}, endpoint.Config{
		Dir: r.dir, Interfaces: r.config.Interfaces, Clock: r.config.Clock, Logger: r.log,
		Open: func(p endpoint.Place) (endpoint.Server, error) {
			if c != nil {
				return nil, context.Cause(c.ctx)
			}
			c = r.newHead(life, partService, p.Namespace, func() { r.dropAddress(p.Namespace) })
			context.AfterFunc(c.ctx, func() { end(context.Cause(c.ctx)) })
			listen := netip.AddrPortFrom(netip.PrefixFrom(p.Address, 0).Masked().Addr(), 2049)
			return stubServer{head: c.task}, r.startHead(partService, c, export.Volume{Host: p.Address.String(), Listen: listen, Path: service.GetPath()})
		},
	})
	if err != nil {
		return err
	}
	defer func() { _ = host.Remove(context.WithoutCancel(ctx), r.mountpoint) }() // removeEndpoints tries again
	return r.holdAddress(life, host, service, func() bool { return c != nil && c.serving })
}

// dropAddress takes the service address down, so that no client sees the death of the head there.
func (r *replica) dropAddress(in netns.Namespace) {
	r.update(func() { r.addressUp = false })
	if err := in.Disconnect(); err != nil {
		r.log.Error("the service address could not be dropped", "err", err)
	}
}

// holdAddress keeps the service address up while there is a lease for it, until ctx ends.
func (r *replica) holdAddress(ctx context.Context, host *endpoint.Host, service *tarnv1.Endpoint, serving func() bool) error {
	var end time.Duration
	for up := false; ctx.Err() == nil; {
		want, before := &tarnv1.Exports{Service: service}, end
		r.locked(func() { end, want.FormerClients = r.leaseEnd, r.former })
		want.LeaseEnd = max(int64(end), 1) // to package endpoint, 0 means no end
		all, _ := host.Renew(ctx, map[string]time.Duration{service.GetId(): time.Duration(want.LeaseEnd)})
		var status endpoint.Status
		if len(all) > 0 {
			status = all[0]
		}
		leased := end > r.config.Clock()
		var err error
		// Only Apply starts the head, takes the address or shortens its life.
		if up = up && leased && !status.Broken; !r.holds(serving) || leased && !up || end < before {
			_, _, err = host.Apply(ctx, r.mountpoint, want, false)
			if up = err == nil; !r.holds(serving) {
				return err
			}
		}
		if !leased {
			err = nil
		}
		r.locked(func() { r.addressUp, r.visitors = up && ctx.Err() == nil, status.Clients })
		if ctx.Err() == nil {
			r.setFailure(partService, err)
		}
		r.awaitFor(ctx, time.Second, func() bool { return r.leaseEnd != end })
	}
	return context.Cause(ctx)
}

// removeEndpoints removes the namespaces of the service addresses that a replica's directory records.
func removeEndpoints(ctx context.Context, dir string) error {
	host, err := endpoint.NewHost(stubServer{}, endpoint.Config{Dir: dir})
	if err != nil {
		return err
	}
	all, err := host.List(ctx)
	for _, e := range all {
		err = errors.Join(err, host.Remove(ctx, e.Mountpoint))
	}
	return err
}

// stubServer is an endpoint.Server without work: a head has its export from its start and follows the rules
// by itself. Removing the export kills the head, if there is one.
type stubServer struct {
	export.Volume
	head *task
}

func (stubServer) Apply(context.Context, string, *tarnv1.Exports, bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	return nil, nil, nil
}

func (s stubServer) Remove(context.Context, string) error {
	if s.head != nil {
		s.head.close()
	}
	return nil
}

func (stubServer) List(context.Context) ([]export.Export, error) { return nil, nil }

func (stubServer) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
