package agent

import (
	"context"
	"errors"

	"tarn/agent/hostparts"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// ErrAnotherLife means that a clone of this machine is acting as the host.
var ErrAnotherLife = errors.New("another copy of this machine, memory and all, goes on as this host: nothing is served here")

// runSuperseded is the main loop of a superseded agent. Until ctx ends it keeps formerly writable
// replicas unexported and unmounted, and periodically reports its state to the control plane.
func (a *Agent) runSuperseded(ctx context.Context) error {
	a.liveness.expectOnly(loopReports)
	a.cfg.Logger.Error("another life of this host goes on", "err", ErrAnotherLife, "next", a.clones.Remedy())
	return loop.RunAll(ctx, a.pools.watchOnly, func(ctx context.Context) error { // pools may come back
		for retired, sequence := false, uint64(1); ; sequence++ {
			a.liveness.beat(loopReports)
			if !retired {
				err := errors.Join(a.retire(), a.dismissExcept(ctx, func() []*tarnv1.Assignment { return nil }))
				if retired = err == nil; err != nil {
					a.cfg.Logger.Error("what this life served could not be taken out of reach yet", "err", err)
				}
			}
			a.reportSuperseded(ctx, sequence)
			if loop.Sleep(ctx, a.cfg.ReportInterval) != nil {
				return nil
			}
		}
	})
}

// reportSuperseded tells the control plane that this machine is a superseded clone.
func (a *Agent) reportSuperseded(ctx context.Context, sequence uint64) {
	_, err := call(ctx, a.control, "Report", hostparts.CallTimeout, a.control.Report, &tarnv1.ReportRequest{
		HostId: a.control.host, SessionId: a.control.session, Sequence: sequence, AnotherLife: true,
	})
	if err != nil && ctx.Err() == nil {
		a.cfg.Logger.Warn("control plane could not be told of this life", "err", err)
	}
}
