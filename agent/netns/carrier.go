package netns

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Unplugged names the interfaces that are down or have no carrier, and the addresses that only those have.
type Unplugged struct {
	Interfaces map[string]bool
	Addresses  map[netip.Addr]bool
}

// FindUnplugged looks at the calling thread's namespace. It waits while the kernel reconfigures any interface.
func FindUnplugged() (Unplugged, error) {
	links, noLinks := netlink.LinkList()
	addresses, noAddresses := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err := errors.Join(noLinks, noAddresses); err != nil {
		return Unplugged{}, fmt.Errorf("list the interfaces: %w", err)
	}
	found := Unplugged{Interfaces: map[string]bool{}, Addresses: map[netip.Addr]bool{}}
	dead := map[int]bool{}
	for _, link := range links {
		if l := link.Attrs(); l.RawFlags&(unix.IFF_LOWER_UP|unix.IFF_LOOPBACK) == 0 {
			dead[l.Index], found.Interfaces[l.Name] = true, true
		}
	}
	for _, a := range addresses {
		if a.Peer != nil { // the link to an endpoint borrows the host's address, and leads to no client
			continue
		}
		ip, _ := netip.AddrFromSlice(a.IP)
		deadSoFar, seen := found.Addresses[ip.Unmap()]
		found.Addresses[ip.Unmap()] = dead[a.LinkIndex] && (deadSoFar || !seen)
	}
	return found, nil
}
