package machine

import "testing"

type host struct{ address, clients string }

func (h host) GetAddress() string { return h.address }

func (h host) GetCapabilities() map[string]string {
	return map[string]string{ClientAddressCapability: h.clients}
}

func TestNodeOnTheMachineOfAHost(t *testing.T) {
	for _, c := range []struct {
		host host
		node string
		want bool
	}{
		{host{"192.0.2.1:7410", ""}, "192.0.2.1:7400", true},
		{host{"198.51.100.1:7410", "192.0.2.1"}, "192.0.2.1:7400", true},
		{host{"198.51.100.1:7410", "192.0.2.1"}, "192.0.2.2:7400", false},
		{host{"127.0.0.1:7410", ""}, "127.0.0.1:7400", false},
		{host{}, "", false},
	} {
		if got := Has(c.host, c.node); got != c.want {
			t.Errorf("%+v and %q: %v", c.host, c.node, got)
		}
	}
}
