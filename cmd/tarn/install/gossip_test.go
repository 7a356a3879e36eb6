package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGossipPortsAreOpenedInTheChainThatDrops(t *testing.T) {
	table := func(table, chain, rules string) string {
		return "table " + table + " {\n\tchain " + chain + " {\n\t\ttype filter hook " + rules + "\n\t}\n}\n"
	}
	others := table("inet tarn", "fence", "input priority -5; policy accept;\n\t\ttcp dport 2049 drop") + table("inet f", "fw", "forward priority 0; policy drop;")
	for rules, want := range map[string]string{
		others: "iptables -I INPUT",
		table("ip filter", "INPUT", "input priority filter; policy drop;"):                    "iptables -I INPUT",
		others + table("inet filter", "input", "input priority filter; policy drop;"):         "nft insert rule inet filter input ",
		table("ip wall", "in", "input priority 0; policy accept;\n\t\tudp dport 7412 reject"): "nft insert rule ip wall in ",
	} {
		if got := openByHand(rules, []string{"7402", "7412"}); !strings.Contains(got, want) || !strings.Contains(got, "7412") {
			t.Errorf("got %q, want %q, for\n%s", got, want, rules)
		}
	}
}

func TestOnlyTheGossipTableOfSetupIsRemoved(t *testing.T) {
	const head, tail = "name = \"s1\"\n", "\n[helper]\nadopt = true\n"
	for before, want := range map[string]string{
		head + GossipTable:                                head,
		head + GossipTable + tail:                         head + tail,
		head + GossipTable + "profile = \"wan\"\n" + tail: "",
		head + "\n[gossip]\nbind = \"0.0.0.0:1\"\n":       "",
	} {
		file := filepath.Join(t.TempDir(), "agent.toml")
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Remove(file, GossipTable)
		if after, _ := os.ReadFile(file); want == "" && (err == nil || string(after) != before) || want != "" && (err != nil || string(after) != want) {
			t.Errorf("%q has become %q: %v", before, after, err)
		}
	}
}
