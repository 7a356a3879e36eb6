package netns

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Forever is the life of an address that does not expire.
const Forever = time.Duration(math.MaxInt64)

// ErrAbsent says that a namespace does not have its address.
var ErrAbsent = errors.New("the address has expired or was removed")

// Take gives a connected namespace its address and routes. The kernel removes them after life,
// which counts in whole seconds.
func (a Attachment) Take(life time.Duration) error {
	own, gateway, err := a.hostSide()
	if err != nil {
		return err
	}
	if err := a.Namespace.Do(func() error { return netlink.AddrReplace(named(a.link()), a.inside(life)) }); err != nil {
		return fmt.Errorf("set the address: %w", err)
	}
	if err := a.route(own, gateway); err != nil || !a.Routed {
		return err
	}
	return a.routeIn(single(own), life)
}

// Mend restores the way of clients to an address: the kernel deletes routes with the host's own
// address, routers change, and a bridge that is configured anew forgets its VLANs.
func (a Attachment) Mend() error {
	if err := a.Namespace.Do(func() error { _, err := a.holder(); return err }); err != nil {
		return err
	}
	own, gateway, err := a.hostSide()
	if err != nil {
		return err
	}
	return errors.Join(a.route(own, gateway), a.Parent.Do(a.joinVLAN))
}

// route sets the routes that do not expire.
func (a Attachment) route(own, gateway netip.Addr) error {
	err := a.Namespace.Do(func() error { return a.routeOut(own, cmp.Or(a.Gateway, gateway)) })
	if err != nil || !own.IsValid() || a.Routed {
		return err
	}
	return route(a.Namespace.outside(), netlink.Route{Dst: single(a.Address.Addr()), Src: own.AsSlice(), Scope: netlink.SCOPE_LINK})
}

// Renew gives the address a new life. It never brings back one that is gone.
func (a Attachment) Renew(life time.Duration) error {
	err := a.Namespace.Do(func() error {
		link, err := a.holder()
		if err != nil {
			return err
		}
		if a.VLAN != 0 { // which goes down with its parent, and loses its routes
			err = a.routeOut(netip.Addr{}, a.Gateway)
		}
		return errors.Join(err, netlink.AddrReplace(link, a.inside(life)))
	})
	if err != nil || !a.Routed {
		return err
	}
	own, _, err := a.hostSide()
	if err != nil {
		return err
	}
	return a.routeIn(single(own), life)
}

// holder is the link of the thread's namespace that has the address.
func (a Attachment) holder() (netlink.Link, error) {
	link, err := working(a.link())
	if err != nil {
		return nil, err
	}
	if !slices.Contains(a.addresses(link), a.Address.Addr()) {
		return nil, ErrAbsent
	}
	return link, nil
}

// addresses are the global ones of a link in the attachment's family.
func (a Attachment) addresses(link netlink.Link) (all []netip.Addr) {
	list, err := netlink.AddrList(link, a.family())
	for try := 0; errors.Is(err, netlink.ErrDumpInterrupted) && try < 3; try++ {
		list, err = netlink.AddrList(link, a.family())
	}
	for _, have := range list {
		if ip, _ := netip.AddrFromSlice(have.IP); ip.IsGlobalUnicast() && have.Flags&(unix.IFA_F_TENTATIVE|unix.IFA_F_TEMPORARY) == 0 {
			all = append(all, ip.Unmap())
		}
	}
	return all
}

func (a Attachment) link() string {
	if a.Routed {
		return hostLink
	}
	return Uplink
}

func (a Attachment) family() int {
	if a.Address.Addr().Is4() {
		return netlink.FAMILY_V4
	}
	return netlink.FAMILY_V6
}

func (a Attachment) inside(life time.Duration) *netlink.Addr {
	if a.Routed {
		return lasting(single(a.Address.Addr()), life)
	}
	return lasting(ipNet(a.Address), life)
}

// lasting switches the kernel's detection of duplicates off, which takes a second: see Probe.
func lasting(ip *net.IPNet, life time.Duration) *netlink.Addr {
	address := &netlink.Addr{IPNet: ip, Flags: unix.IFA_F_NODAD}
	if life != Forever {
		address.ValidLft = max(1, int(life/time.Second))
		address.PreferedLft = address.ValidLft
	}
	return address
}

// hostSide returns the host's address and router on the interface; each may be missing.
func (a Attachment) hostSide() (own, gateway netip.Addr, err error) {
	if a.Isolated {
		return own, gateway, nil
	}
	link, err := working(a.Interface)
	if err != nil {
		return own, gateway, err
	}
	if all := a.addresses(link); len(all) > 0 {
		own = all[max(0, slices.IndexFunc(all, a.Address.Contains))]
	} else if a.Routed {
		return own, gateway, fmt.Errorf("mode l3 needs an address of the same family on %s", a.Interface)
	}
	if a.Routed || a.Gateway.IsValid() {
		return own, gateway, nil
	}
	routes, err := netlink.RouteList(link, a.family())
	for _, r := range routes {
		if r.Gw != nil && !gateway.IsValid() && (r.Dst == nil || r.Dst.IP.IsUnspecified()) {
			gateway, _ = netip.AddrFromSlice(r.Gw)
		}
	}
	if errors.Is(err, netlink.ErrDumpInterrupted) { // by the routes of other addresses
		err = nil
	}
	return own, gateway.Unmap(), err
}

// routeOut sets the routes of the namespace. Without a gateway other networks are left to the host.
func (a Attachment) routeOut(host, gateway netip.Addr) (err error) {
	all := ipNet(netip.PrefixFrom(a.Address.Addr(), 0).Masked())
	switch {
	case gateway.IsValid() && gateway != host:
		err = route(Uplink, netlink.Route{Dst: all, Gw: gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK)})
	case host.IsValid():
		err = route(hostLink, netlink.Route{Dst: all})
	}
	if err != nil || !host.IsValid() {
		return err
	}
	return route(hostLink, netlink.Route{Dst: single(host)})
}

// routeIn gives the host its route as that to the peer of an address, since routes do not expire.
func (a Attachment) routeIn(own *net.IPNet, life time.Duration) error {
	address := lasting(own, life)
	address.Peer = single(a.Address.Addr())
	if err := netlink.AddrReplace(named(a.Namespace.outside()), address); err != nil {
		return fmt.Errorf("set the host's route: %w", err)
	}
	return nil
}

func route(name string, r netlink.Route) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		r.LinkIndex = link.Attrs().Index
		err = netlink.RouteReplace(&r)
	}
	if err != nil {
		return fmt.Errorf("set the route to %s: %w", r.Dst, err)
	}
	return nil
}

func single(a netip.Addr) *net.IPNet { return ipNet(netip.PrefixFrom(a, a.BitLen())) }

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
