package agent

import (
	"cmp"
	"time"

	"tarn/agent/lease"
	"tarn/internal/config"
)

// Values of fence.class.
const (
	classNone     = "none"
	classHelper   = "helper"
	classKernel   = "kernel"
	classWatchdog = "watchdog"
)

func (f FenceConfig) defaults() FenceConfig {
	f.Class = cmp.Or(f.Class, classHelper)
	switch f.Class {
	case classWatchdog:
		f.Watchdog = cmp.Or(f.Watchdog, "/dev/watchdog")
		f.WatchdogTimeout = cmp.Or(f.WatchdogTimeout, 2*time.Second)
	case classKernel:
		f.Nft = cmp.Or(f.Nft, "/usr/sbin/nft")
		if len(f.Ports) == 0 {
			f.Ports = []int{2049}
		}
	}
	return f
}

// backing returns the watchdog or packet filter that backs up the dead-man in this fence class.
func (f FenceConfig) backing() lease.Backing {
	switch f.Class {
	case classWatchdog:
		return lease.Backing{Watchdog: &lease.WatchdogConfig{Device: f.Watchdog, Timeout: f.WatchdogTimeout}}
	case classKernel:
		return lease.Backing{Filter: &lease.FilterConfig{Nft: []string{f.Nft}, Ports: f.Ports}}
	}
	return lease.Backing{}
}

func (f FenceConfig) validate(v *config.Problems, margin time.Duration) {
	switch f.Class {
	case classNone, classHelper, classKernel, classWatchdog:
	default:
		v.Check(false, "fence.class is %q, watchdog, kernel, helper and none are allowed", f.Class)
	}
	v.Check(f.Class == classWatchdog || f.Watchdog == "" && f.WatchdogTimeout == 0, "fence.watchdog and fence.watchdog_timeout are for class watchdog")
	v.Check(f.Class == classKernel || len(f.Ports) == 0 && f.Nft == "", "fence.ports and fence.nft are for class kernel")
	b := f.backing()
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
