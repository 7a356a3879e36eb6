package rights

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
	"tarn/agent/privsep"
	tarnv1 "tarn/proto/tarn/v1"
)

// HasDeadman reports whether a dead-man is configured.
func (l *Holder) HasDeadman() bool { return l.deadman != nil }

// DeadmanUp reports whether the dead-man is running.
func (l *Holder) DeadmanUp() bool { return l.HasDeadman() && l.deadman.Up() }

// RunDeadman keeps the dead-man running until ctx ends, if one is configured.
func (l *Holder) RunDeadman(ctx context.Context) error {
	if !l.HasDeadman() {
		return nil
	}
	return l.deadman.Run(ctx)
}

// openDeadman prepares the dead-man. It returns a nil guard if none is configured.
func (l *Holder) openDeadman(changed func()) (guard lease.Guard, err error) {
	if len(l.cfg.DeadmanCommand) == 0 && l.cfg.Helper.Socket == "" && l.cfg.ConnectDeadman == nil {
		l.cfg.Logger.Warn("no dead-man: the end of a lease proves nothing, forced promotions need an operator's word")
		return nil, nil
	}
	// With a helper, the helper configures the dead-man itself.
	if l.cfg.Helper.Socket == "" {
		if err := wire.Configure(l.cfg.DataDir, l.cfg.Fence.Backing()); err != nil {
			return nil, err
		}
	}
	l.deadman, err = lease.NewDeadman(lease.DeadmanConfig{
		Command: append(slices.Clone(l.cfg.DeadmanCommand), l.cfg.DataDir), Start: startDeadman(l.cfg.Helper),
		Connect: l.cfg.ConnectDeadman, Clock: l.cfg.Clock,
		Grace: func() time.Duration { return l.keeper.Grace() }, Fenced: l.fenced, Changed: changed, Logger: l.cfg.Logger,
	})
	return l.deadman, err
}

// fenced is called after the dead-man has fenced a dataset. It restarts the dataset's worker, whose
// cached state is now stale.
func (l *Holder) fenced(target wire.Target, err error) {
	l.count("deadman", err)
	if err != nil {
		l.failure.Store(&tarnv1.FenceFailure{Dataset: target.Dataset, Error: err.Error(), At: timestamppb.Now()})
	}
	l.cfg.Logger.Warn("dead-man acted at the end of a lease", "dataset", target.Dataset, "err", err)
	if target.Engine != conf.TargetAddress {
		l.replicas.Recheck(target.Dataset)
	}
}

// fenceFailure returns ReportRequest.fence_failure. A fence mostly fails while its host is cut off, so the failure is
// also reported after its end.
func (l *Holder) fenceFailure() *tarnv1.FenceFailure {
	last := proto.CloneOf(l.failure.Load())
	if last == nil {
		return nil
	}
	if last.Lasts = l.deadman.Overdue(); !last.GetLasts() && time.Since(last.GetAt().AsTime()) > 24*time.Hour {
		l.failure.Store(nil)
		return nil
	}
	return last
}

// Class returns the configured fence class, or none if there is no dead-man.
func (l *Holder) Class() tarnv1.FenceClass {
	if l.deadman == nil {
		return tarnv1.FenceClass_FENCE_CLASS_NONE
	}
	return cmp.Or(map[string]tarnv1.FenceClass{
		conf.ClassWatchdog: tarnv1.FenceClass_FENCE_CLASS_WATCHDOG, conf.ClassKernel: tarnv1.FenceClass_FENCE_CLASS_KERNEL, conf.ClassHelper: tarnv1.FenceClass_FENCE_CLASS_HELPER,
	}[l.cfg.Fence.Class], tarnv1.FenceClass_FENCE_CLASS_NONE)
}

// enforcedBy returns the fence class that is effective now and, if it is weaker than configured, the
// reason. The class is none while the dead-man is down, and fence class helper while the watchdog or
// packet filter does not work.
func (l *Holder) enforcedBy() (tarnv1.FenceClass, string) {
	class := l.Class()
	switch {
	case class == tarnv1.FenceClass_FENCE_CLASS_NONE:
		return class, ""
	case !l.deadman.Up():
		return tarnv1.FenceClass_FENCE_CLASS_NONE, "the dead-man is not running"
	case l.deadman.Trouble() != "":
		return min(class, tarnv1.FenceClass_FENCE_CLASS_HELPER), l.deadman.Trouble()
	case class == tarnv1.FenceClass_FENCE_CLASS_WATCHDOG && lateWatchdogReason(l.cfg.Fence.WatchdogTimeout, l.keeper.Grace()) != "":
		return tarnv1.FenceClass_FENCE_CLASS_HELPER, lateWatchdogReason(l.cfg.Fence.WatchdogTimeout, l.keeper.Grace())
	}
	return class, ""
}

// lateWatchdogReason returns a message if the watchdog could reset the host only after the control
// plane has stopped waiting, and "" otherwise. When the dead-man dies, the kernel closes the device,
// which feeds it once more, so the reset can come one timeout after the lease's end. A grace of 0
// means unknown.
func lateWatchdogReason(timeout, grace time.Duration) string {
	if grace == 0 || timeout <= grace {
		return ""
	}
	return fmt.Sprintf("fence.watchdog_timeout is %s, and the control plane waits for %s after a lease: shorten it, or give the control-plane nodes a longer lease.wait", timeout, grace)
}

// startDeadman returns a function that starts the dead-man as root through the helper. It returns nil
// if no helper is configured.
func startDeadman(helper conf.HelperConfig) func(orders, answers *os.File) (wire.Process, error) {
	if helper.DeadmanSocket == "" {
		return nil
	}
	return func(orders, answers *os.File) (wire.Process, error) {
		return privsep.Client{Socket: helper.DeadmanSocket}.StartDeadman(orders, answers)
	}
}
