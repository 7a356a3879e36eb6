package netns

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"tarn/internal/testenv"
)

func addCable(name string) error {
	return errors.Join(
		netlink.LinkAdd(&netlink.Veth{Name: name, PeerName: name + "-switch"}),
		netlink.LinkSetUp(linkNamed(name)),
		netlink.LinkSetUp(linkNamed(name+"-switch")))
}

func addAddress(link, address, peer string) error {
	a := &netlink.Addr{IPNet: hostPrefix(netip.MustParseAddr(address))}
	if peer != "" {
		a.Peer = hostPrefix(netip.MustParseAddr(peer))
	}
	return netlink.AddrAdd(linkNamed(link), a)
}

// wantUnplugged compares the unplugged names and addresses with the expected ones.
func wantUnplugged(want string) error {
	found, err := FindUnplugged()
	var got []string
	for _, name := range []string{"lo", "front", "back", "absent"} {
		if found.Interfaces[name] {
			got = append(got, name)
		}
	}
	for _, address := range []string{"127.0.0.1", "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.99", "2001:db8::1"} {
		if found.Addresses[netip.MustParseAddr(address)] {
			got = append(got, address)
		}
	}
	if fmt.Sprint(got) != want {
		return errors.Join(err, fmt.Errorf("unplugged are %v, want %s", got, want))
	}
	return err
}

func TestPulledCableIsFound(t *testing.T) {
	testenv.Root(t)
	err := inNew(func() error {
		return errors.Join(
			addCable("front"),
			addCable("back"),
			addCable("endpoint"),
			addAddress("lo", "127.0.0.1", ""),
			addAddress("front", "192.0.2.1", ""),
			addAddress("front", "2001:db8::1", ""),
			addAddress("endpoint", "192.0.2.1", "192.0.2.100"),
			addAddress("back", "192.0.2.2", ""),
			addAddress("front", "192.0.2.3", ""),
			addAddress("back", "192.0.2.3", ""),
			wantUnplugged("[]"),
			netlink.LinkSetDown(linkNamed("front-switch")),
			wantUnplugged("[front 192.0.2.1 2001:db8::1]"),
			netlink.LinkSetUp(linkNamed("front-switch")),
			netlink.LinkSetDown(linkNamed("back")),
			wantUnplugged("[back 192.0.2.2]"))
	})
	if err != nil {
		t.Error(err)
	}
}
