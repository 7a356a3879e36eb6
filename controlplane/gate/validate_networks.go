package gate

import (
	"cmp"

	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// addNetworkRules adds the rules for address pools and share networks. Prefixes and ranges are checked
// by the state machine.
func addNetworkRules(r rules) {
	on(r, func(c *checker, m *tarnv1.AddressPool) {
		c.optionalID("id", m.GetId())
		c.tag("name", m.GetName())
		if m.GetName() == "none" || m.GetName() == "off" {
			c.fail("name", "means no pool on the command line; choose another")
		}
		c.tag("tag", cmp.Or(m.GetTag(), "default"))
		c.required("prefix", m.GetPrefix())
	})
	on(r, func(c *checker, m *tarnv1.ListNetworksRequest) { c.page(m.GetLimit(), m.GetPageToken()) })
	on(r, func(c *checker, m *tarnv1.CreateShareNetworkRequest) {
		c.optionalID("id", m.GetId())
		c.optionalName("name", m.GetName())
	})
	on(r, func(c *checker, m *tarnv1.UpdateShareNetworkRequest) {
		c.name("id", m.GetId())
		c.optionalName("name", m.GetName())
	})
	on(r, func(c *checker, m *tarnv1.AddSubnetRequest) {
		c.name("id", m.GetId())
		c.subnet(m.GetSubnet())
	})
	on(r, func(c *checker, m *tarnv1.RemoveSubnetRequest) {
		c.name("id", m.GetId())
		c.id("subnet_id", m.GetSubnetId())
	})
}

func (c *checker) subnet(m *tarnv1.Subnet) {
	c.required("subnet.cidr", m.GetCidr())
	c.tag("subnet.tag", m.GetTag())
	if m.GetId() != "" {
		c.fail("subnet.id", "is chosen by the cluster")
	}
	if m.GetSegmentationId() > 4094 {
		c.fail("subnet.segmentation_id", "is %d, a VLAN has 1 to 4094", m.GetSegmentationId())
	}
	if mtu := m.GetMtu(); mtu != 0 && (mtu < 1280 || mtu > 65535) {
		c.fail("subnet.mtu", "is %d, 1280 to 65535 are allowed", mtu)
	}
}

func (c *checker) tag(field, v string) {
	if c.required(field, v) && !config.IsTag(v) {
		c.fail(field, "must have %s", config.TagRule)
	}
}
