package install

import (
	"context"
	"fmt"
	"regexp"
	"strings"
)

// GossipTable makes a daemon a member of the gossip ring.
const GossipTable = "\n[gossip]\nenabled = true\n"

// withoutGossip ends each note about a gossip port.
const withoutGossip = "Shares do not need gossip, but a dead host is noticed later"

// CheckGossipFirewall notes the gossip ports of a machine that no rule of its active firewall admits.
func CheckGossipFirewall(ctx context.Context, address string, ports []string) []Finding {
	f := activeFirewall(ctx, address)
	if f == nil || len(unnamedPorts(f.rules, ports)) == 0 {
		return nil
	}
	return []Finding{ClosedGossip(OpenGossip(ctx, address, ports), "%s is active, and has no rule for port %s, TCP and UDP", f.name, strings.Join(ports, ", "))}
}

// ClosedGossip returns the note about gossip that does not get through.
func ClosedGossip(fix, format string, args ...any) Finding {
	return Wrong("gossip", fix, "%s. %s", fmt.Sprintf(format, args...), withoutGossip).note()
}

// OpenGossip returns the command that opens ports of this machine for TCP and UDP.
func OpenGossip(ctx context.Context, address string, ports []string) string {
	if f := activeFirewall(ctx, address); f != nil {
		return f.open(ports, "tcp") + " && " + f.open(ports, "udp")
	}
	rules, _ := output(ctx, toolTime, "nft", "list", "ruleset") // without the program, it has made no rules
	return openByHand(rules, ports)
}

var nftTableOrChain = regexp.MustCompile(`^\s*(table|chain) (.+) \{$`)

// openByHand returns the command for a packet filter that no known program manages. rules are those of nft.
func openByHand(rules string, ports []string) string {
	var table, chain string
	input := false
	for line := range strings.SplitSeq(rules, "\n") {
		switch m := nftTableOrChain.FindStringSubmatch(line); {
		case m != nil && m[1] == "table":
			table = m[2]
		case m != nil:
			chain, input = m[2], false
		default:
			input = input || strings.Contains(line, "hook input")
		}
		ofOthers := chain != "INPUT" && !strings.Contains(table, "tarn") // iptables has the first, and the fence the second
		if input && ofOthers && (strings.Contains(line, "drop") || strings.Contains(line, "reject")) {
			return fmt.Sprintf("nft insert rule %s %s meta l4proto '{ tcp, udp }' th dport '{ %s }' accept", table, chain, strings.Join(ports, ", "))
		}
	}
	return OpenWithIptables(ports)
}

// OpenWithIptables returns the command that opens ports for TCP and UDP until the next boot.
func OpenWithIptables(ports []string) string {
	return "for p in tcp udp; do iptables -I INPUT -p $p -m multiport --dports " + strings.Join(ports, ",") + " -j ACCEPT; done"
}

var livingMembers = regexp.MustCompile(`(?m)^tarn_gossip_members\{state="alive"\} [1-9]`)

// Gossips reports whether the daemon with that admin listener has started its part of the ring.
func Gossips(ctx context.Context, admin string) bool {
	_, page, err := askAdmin(ctx, admin, "/metrics", 64<<20)
	return err == nil && livingMembers.Match(page)
}
