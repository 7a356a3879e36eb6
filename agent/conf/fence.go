package conf

import (
	"cmp"
	"time"

	"tarn/agent/deadman/wire"
	"tarn/internal/config"
)

// Values of fence.class.
const (
	ClassNone     = "none"
	ClassHelper   = "helper"
	ClassKernel   = "kernel"
	ClassWatchdog = "watchdog"
)

func (f FenceConfig) defaults() FenceConfig {
	f.Class = cmp.Or(f.Class, ClassHelper)
	switch f.Class {
	case ClassWatchdog:
		f.Watchdog = cmp.Or(f.Watchdog, "/dev/watchdog")
		f.WatchdogTimeout = cmp.Or(f.WatchdogTimeout, 2*time.Second)
	case ClassKernel:
		f.Nft = cmp.Or(f.Nft, "/usr/sbin/nft")
		if len(f.Ports) == 0 {
			f.Ports = []int{2049}
		}
	}
	return f
}

// Backing returns the watchdog or packet filter that backs up the dead-man in this fence class.
func (f FenceConfig) Backing() wire.Backing {
	switch f.Class {
	case ClassWatchdog:
		return wire.Backing{Watchdog: &wire.WatchdogConfig{Device: f.Watchdog, Timeout: f.WatchdogTimeout}}
	case ClassKernel:
		return wire.Backing{Filter: &wire.FilterConfig{Nft: []string{f.Nft}, Ports: f.Ports}}
	}
	return wire.Backing{}
}

func (f FenceConfig) validate(v *config.Problems, margin time.Duration) {
	switch f.Class {
	case ClassNone, ClassHelper, ClassKernel, ClassWatchdog:
	default:
		v.Check(false, "fence.class is %q, watchdog, kernel, helper and none are allowed", f.Class)
	}
	v.Check(f.Class == ClassWatchdog || f.Watchdog == "" && f.WatchdogTimeout == 0, "fence.watchdog and fence.watchdog_timeout are for class watchdog")
	v.Check(f.Class == ClassKernel || len(f.Ports) == 0 && f.Nft == "", "fence.ports and fence.nft are for class kernel")
	b := f.Backing()
	if b.Watchdog != nil {
		if err := b.Watchdog.Validate(); err != nil {
			v.Check(false, "fence: %w", err)
		}
		v.Check(2*f.WatchdogTimeout <= margin,
			"fence.watchdog_timeout is %s, at most half of lease.margin = %s leaves the agent time to stop by itself", f.WatchdogTimeout, margin)
	}
	if b.Filter != nil {
		if err := b.Filter.Validate(); err != nil {
			v.Check(false, "fence: %w", err)
		}
	}
}

// TargetAddress is the wire.Target.Engine of a writable share's replica. Its lease covers only the
// service address, so the dead-man leaves the dataset alone.
const TargetAddress = "address"
