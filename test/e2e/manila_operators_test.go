package e2e

import (
	"testing"

	"tarn/cmd/tarn/dev"
)

// TestManilaOperators: those who run the machines look at them and set limits with both clients.
func TestManilaOperators(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 2, Zones: 2})
	m := c.cloud("operator", "manila")
	m.says("service-list", "manila-share | agent1@dir | az1 | enabled | up")
	m.says("service-disable agent2@dir manila-share", "Enabled", "manila-share | False")
	m.says("service-enable agent2@dir manila-share", "Enabled", "manila-share | True")
	m.says("pool-list --detail", "name | agent1@dir#tank", "replication_domain | dev")
	m.says("availability-zone-list", "az2 | az2")
	m.says("quota-update blue --shares 7 --share-replicas 9")
	m.says("quota-show --tenant blue --detail", "limit = 7", "limit = 9")
	m.says("absolute-limits", "maxTotalShares | 50")
	m.says("message-list", "User Message")

	o := &cloud{cluster: c, program: []string{"openstack", "share"}, login: m.login}
	o.says("service set agent1@dir manila-share --disable")
	o.says("service list --status disabled", "agent1@dir")
	o.says("pool list --host agent2", "agent2@dir#tank")
	o.says("availability zone list", "az1 | az1")
	o.says("quota show blue", "shares | 7")
	o.says("quota set default --class --shares 60")
	o.says("limits show --absolute", "maxTotalShares | 60")
	o.says("message list")
	o.refuses("network create --name net", "tarn share-network", "HTTP 403")

	c.cloud("member", "manila").refuses("quota-update blue --shares 100", "HTTP 403")
}
