package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const allClosed = "7400 7410 2049"

func closedBy(rules string) string {
	return strings.Join(unnamedPorts(rules, strings.Fields(allClosed)), " ")
}

func TestPortsThatFirewalldAdmits(t *testing.T) {
	zone := func(target, sources, rest string) string {
		return "name\n  target: " + target + "\n  interfaces: \n  sources: " + sources + "\n" + rest + "\n\n"
	}
	closed, trusted := zone("default", "", "  services: ssh"), zone("ACCEPT", "", "  services: ")
	for name, c := range map[string]struct{ own, others, want string }{
		"trusted is not in use":    {closed, trusted, allClosed},
		"the interface is trusted": {trusted, closed, ""},
		"a network is trusted":     {closed, zone("ACCEPT", "192.0.2.0/24", "  services: "), ""},
		"a network has a zone":     {closed, zone("default", "192.0.2.0/24", "  services: nfs"), "7400 7410"},
		"nfs3":                     {zone("default", "", "  services: nfs3 ssh"), trusted, "7400 7410"},
		"a range, and UDP":         {zone("default", "", "  ports: 7400-7410/tcp 2049/udp"), trusted, "2049"},
		"a rich rule for all":      {zone("default", "", "  rich rules: \n\trule family=\"ipv4\" source address=\"192.0.2.0/24\" accept"), trusted, ""},
		"a rich rule for a port":   {zone("default", "", "  rich rules: \n\trule family=\"ipv4\" source address=\"192.0.2.0/24\" port port=\"7400\" protocol=\"tcp\" accept"), trusted, "7410 2049"},
	} {
		if got := closedBy(firewalldRules(c.own, c.own+c.others)); got != c.want {
			t.Errorf("%s: closed are %q, want %q", name, got, c.want)
		}
	}
}

func TestPortsThatUFWAdmits(t *testing.T) {
	for status, want := range map[string]string{
		"Default: allow (incoming), allow (outgoing), disabled (routed)": "",
		"Default: deny (incoming), allow (outgoing), disabled (routed)":  allClosed,
		"Anywhere                   ALLOW IN    192.0.2.0/24":            "",
		"Anywhere (v6)              ALLOW IN    2001:db8::/64":           "",
		"192.0.2.1/tcp              ALLOW IN    192.0.2.0/24/tcp":        "",
		"Anywhere on eth0           ALLOW IN    Anywhere":                "",
		"Anywhere on wg0            ALLOW IN    Anywhere":                allClosed,
		"Anywhere                   ALLOW IN    192.0.2.0/24/udp":        allClosed,
		"Anywhere                   DENY IN     192.0.2.0/24":            allClosed,
		"Anywhere on tarn+          ALLOW FWD   Anywhere":                allClosed,
		"22/tcp                     ALLOW IN    192.0.2.0/24 # not 7400": allClosed,
		"192.0.2.1 7400:7410/tcp    ALLOW IN    Anywhere":                "2049",
		"2049 (NFS)                 ALLOW IN    Anywhere":                "7400 7410",
	} {
		if got := closedBy(ufwRules(status, "eth0")); got != want {
			t.Errorf("%q: closed are %q, want %q", status, got, want)
		}
	}
}

func TestPortsThatProxmoxAdmits(t *testing.T) {
	const on, off = "[OPTIONS]\n\nenable: 1\n", "no firewall"
	node, _ := os.Hostname()
	node, _, _ = strings.Cut(node, ".")
	for name, c := range map[string]struct{ cluster, host, want string }{
		"off by default":    {"", on, off},
		"off for this node": {on, "[OPTIONS]\nenable: 0\n", off},
		"drops by default":  {on, "", allClosed},
		"policy":            {on + "policy_in: ACCEPT\n", "", ""},
		"both files":        {on + "[RULES]\nIN ACCEPT -p tcp -dport 2049 -log nolog\n", "[RULES]\nIN ACCEPT --proto tcp --dport 22,7400:7410\n", ""},
		"a network":         {on, "[RULES]\nIN ACCEPT -i vmbr0 -source 192.0.2.0/24\n", ""},
		"groups":            {on + "[group a] # used\nIN ACCEPT -p tcp -dport 7400\n[group b]\nIN ACCEPT\n", "[RULES]\nGROUP a\n|GROUP b\nGROUP b -i vmbr1\n", "7410 2049"},
		"other rules":       {on, "[RULES]\n|IN ACCEPT\nIN SSH(ACCEPT)\nOUT ACCEPT\nIN DROP\nIN ACCEPT -p udp\nIN ACCEPT -i vmbr1\nIN\n# IN ACCEPT\n", allClosed},
	} {
		dir := t.TempDir()
		for file, text := range map[string]string{"firewall/cluster.fw": c.cluster, "nodes/" + node + "/host.fw": c.host} {
			if err := Write(filepath.Join(dir, file), text, 0o640); err != nil {
				t.Fatal(err)
			}
		}
		got := off
		if f := findProxmox(dir, "vmbr0"); f != nil {
			got = closedBy(f.rules)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
