package local

import (
	"slices"
	"strings"
	"testing"
)

func TestAddressesAfterAChange(t *testing.T) {
	one, two := hostAddresses{"lan", "lan"}, hostAddresses{"cable", "lan"}
	for name, c := range map[string]struct {
		now       hostAddresses
		node, has string
		flags     SetupCmd
		want      hostAddresses
	}{
		"a new network":               {one, "lan", "new", SetupCmd{Address: "new"}, hostAddresses{"new", "new"}},
		"all moves to a cable":        {one, "lan", "lan cable", SetupCmd{Address: "cable"}, two},
		"all moves back":              {two, "cable", "lan cable", SetupCmd{Address: "lan"}, one},
		"replication moves":           {one, "lan", "lan cable", SetupCmd{ReplicationAddress: "cable"}, two},
		"replication moves back":      {two, "lan", "lan", SetupCmd{ReplicationAddress: "lan"}, one},
		"a new network, with a cable": {two, "lan", "new cable", SetupCmd{Address: "new"}, hostAddresses{"cable", "new"}},
		"the cable is gone, too":      {two, "lan", "new", SetupCmd{Address: "new"}, hostAddresses{"new", "new"}},
		"clients come through a NAT":  {hostAddresses{"lan", "nat"}, "lan", "new", SetupCmd{Address: "new"}, hostAddresses{"new", "nat"}},
		"clients move":                {two, "cable", "new cable", SetupCmd{ClientAddress: "new"}, hostAddresses{"cable", "new"}},
		"no node, to a cable":         {one, "", "lan cable", SetupCmd{Address: "cable"}, two},
		"no node, a new network":      {one, "", "new", SetupCmd{Address: "new"}, hostAddresses{"new", "new"}},
	} {
		has := func(address string) bool { return slices.Contains(strings.Fields(c.has), address) }
		if got := c.now.after(&c.flags, c.node, has); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestAddressFlagsTakeOneHost(t *testing.T) {
	for address, valid := range map[string]bool{
		"198.51.100.1": true, "2001:db8::1": true, "nas.example.org": true,
		"198.51.100.1/24": false, "198.51.100.1:7410": false, "0.0.0.0": false, "a b": false,
	} {
		for _, c := range []SetupCmd{{ReplicationAddress: address}, {ClientAddress: address}} {
			if err := c.checkFlags(); (err == nil) != valid {
				t.Errorf("%q: %v", address, err)
			}
		}
	}
}
