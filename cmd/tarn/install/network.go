package install

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
)

// checkEndpoints warns about a kernel that makes service addresses slow, and about a firewall that
// blocks them.
func checkEndpoints(ctx context.Context, server string) (all []Finding) {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // an unknown kernel gets no note
	if server == "kernel" && countsSlotsWrongly(string(release)) {
		all = append(all, Wrong("addresses", "use Linux 6.14 or later, or mount with vers=4.0 or vers=3",
			"with more than one address this kernel may give later NFSv4.1 and 4.2 mounts one slot in place of 30, which makes them slow").note())
	}
	if dropsForwarded(firewall(ctx)) {
		all = append(all, Wrong("addresses", "iptables -I FORWARD -o tarn+ -j ACCEPT; iptables -I FORWARD -i tarn+ -j ACCEPT",
			"the firewall drops forwarded packets, and no rule names tarn's links: clients cannot reach addresses of mode l3").note())
	}
	return all
}

// countsSlotsWrongly reports whether a kernel has one counter of session memory for all NFS servers,
// which each start of a server resets. Commit b5fba969a2e4 removed it.
func countsSlotsWrongly(release string) bool {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	return err == nil && (major < 6 || major == 6 && minor < 14)
}

// firewall returns the rules as nft and iptables print them.
func firewall(ctx context.Context) (rules string) {
	for _, command := range [][]string{{"nft", "list", "ruleset"}, {"iptables", "-S"}, {"ip6tables", "-S"}} {
		out, _ := output(ctx, toolTime, command[0], command[1:]...) // a program that is missing has made no rules
		rules += out + "\n"
	}
	return rules
}

var forwardPolicyDrops = regexp.MustCompile(`hook forward .*policy drop|(?m:^-P FORWARD DROP)`)

func dropsForwarded(rules string) bool {
	return forwardPolicyDrops.MatchString(rules) && !strings.Contains(rules, "tarn+") && !strings.Contains(rules, "tarn*")
}
