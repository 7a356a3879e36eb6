package rights

import (
	"cmp"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"tarn/agent/netns"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// carriers knows whether the interface of a share's clients has lost its carrier. It looks only while it is asked, and
// in the background, because the kernel may be slow to answer. The zero value is ready. Safe for concurrent use.
type carriers struct {
	find    func() (netns.Unplugged, error) // nil: netns.FindUnplugged
	looking atomic.Bool
	last    atomic.Pointer[carrierLook]
}

type carrierLook struct {
	netns.Unplugged
	at time.Time
}

// lost reports whether the clients of as are known to be cut off. An answer lags behind by one question.
func (c *carriers) lost(cfg *Settings, as *tarnv1.Assignment) bool {
	last := c.last.Load()
	if (last == nil || time.Since(last.at) >= cfg.Lease.Renew/2) && c.looking.CompareAndSwap(false, true) {
		go c.look()
	}
	if last == nil || time.Since(last.at) > cfg.Lease.Duration {
		return false
	}
	if at := cmp.Or(as.GetExports().GetService(), as.GetExports().GetShareServer()); at != nil {
		return slices.ContainsFunc(cfg.Interfaces, func(i config.Interface) bool {
			return slices.Contains(i.Tags, at.GetTag()) && last.Interfaces[i.Name]
		})
	}
	return last.Addresses[exportAddress(cfg)]
}

func (c *carriers) look() {
	defer c.looking.Store(false)
	find := c.find
	if find == nil {
		find = netns.FindUnplugged
	}
	found, _ := find() // after a failure nothing is known to be unplugged
	c.last.Store(&carrierLook{found, time.Now()})
}

// exportAddress returns the host's address in export paths. If those have a name, it returns that of export.listen,
// which may be invalid or unspecified. The name is not looked up: the resolver may be behind the dead link.
func exportAddress(cfg *Settings) netip.Addr {
	address, err := netip.ParseAddr(cfg.ExportHost)
	if err != nil {
		listen, _ := netip.ParseAddrPort(cfg.ExportListen)
		address = listen.Addr()
	}
	return address.Unmap().WithZone("")
}
