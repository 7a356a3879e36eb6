package api

import (
	"strings"
	"testing"
)

func TestScrapeTarget(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ job, advertised, listen, address, remedy string }{
		{agentJob, "192.0.2.1:7410", ":7411", "192.0.2.1:7411", ""},
		{agentJob, "s1.example:7410", "0.0.0.0:9000", "s1.example:9000", ""},
		{agentJob, "[2001:db8::1]:7410", "[::]:7411", "[2001:db8::1]:7411", ""},
		{agentJob, "192.0.2.1:7410", "198.51.100.1:7411", "198.51.100.1:7411", ""},
		{agentJob, "127.0.0.2:7410", "127.0.0.1:7411", "127.0.0.1:7411", ""},
		{agentJob, "192.0.2.1:7410", "127.0.0.1:7411", "192.0.2.1:0", `listen = "0.0.0.0:7411" under [admin] in its agent.toml`},
		{agentJob, "192.0.2.1:7410", "[::1]:7411", "192.0.2.1:0", "loopback only"},
		{nodeJob, "192.0.2.1:7400", "localhost:7401", "192.0.2.1:0", `listen = "0.0.0.0:7401" under [admin] in its controlplane.toml`},
		{nodeJob, "192.0.2.1:7400", ":0", "192.0.2.1:0", "random port"},
		{agentJob, "192.0.2.1:7410", "", "192.0.2.1:0", "tarn doctor"},
	} {
		got := scrapeTarget(c.job, "s1", c.advertised, c.listen)
		if got.GetAddress() != c.address || !strings.Contains(got.GetRemedy(), c.remedy) || (got.GetRemedy() == "") != (c.remedy == "") {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
