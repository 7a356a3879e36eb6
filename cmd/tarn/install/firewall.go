package install

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
)

const nfsPort = "2049"

// firewall is a program that manages the machine's packet filter.
type firewall struct {
	name string
	// rules are those that admit connections.
	rules string
	// open returns the commands that open TCP ports for good.
	open func(ports []string) string
	// forward has the commands that let packets pass tarn's links. It is empty if they pass.
	forward string
}

// firewalldForward puts tarn's links into a zone of their own, and accepts all packets from and to it.
const firewalldForward = "firewall-cmd --permanent --new-zone=tarn && firewall-cmd --permanent --zone=tarn --add-interface=tarn+ && " +
	"firewall-cmd --permanent --zone=tarn --set-target=ACCEPT && firewall-cmd --permanent --new-policy=to-tarn && " +
	"firewall-cmd --permanent --policy=to-tarn --add-ingress-zone=ANY && firewall-cmd --permanent --policy=to-tarn --add-egress-zone=tarn && " +
	"firewall-cmd --permanent --policy=to-tarn --set-target=ACCEPT && firewall-cmd --reload"

// findFirewalld returns nil unless firewalld runs. Its rules are those of the zone of the interface that has the address.
func findFirewalld(ctx context.Context, address string) *firewall {
	all, err := output(ctx, toolTime, "firewall-cmd", "--list-all-zones")
	if err != nil {
		return nil
	}
	var zone []string // none for the default zone
	if name, err := output(ctx, toolTime, "firewall-cmd", "--get-zone-of-interface="+interfaceOf(address)); err == nil {
		zone = []string{"--zone=" + name}
	}
	f := &firewall{name: "firewalld", open: func(ports []string) string {
		command := append([]string{"firewall-cmd --permanent"}, zone...)
		for _, port := range ports {
			command = append(command, "--add-port="+port+"/tcp")
		}
		return strings.Join(command, " ") + " && firewall-cmd --reload"
	}}
	f.rules, _ = output(ctx, toolTime, "firewall-cmd", append(zone, "--list-all")...) // after a failure all ports are noted
	if !namesLinks(all) {
		f.forward = firewalldForward
	}
	return f
}

// findUFW returns nil unless ufw is enabled.
func findUFW(ctx context.Context) *firewall {
	status, _ := output(ctx, toolTime, "ufw", "status", "verbose") // it may not be installed
	if !strings.Contains(status, "Status: active") {
		return nil
	}
	f := &firewall{name: "ufw", open: func(ports []string) string { return "ufw allow " + strings.Join(ports, ",") + "/tcp" }}
	for line := range strings.Lines(status) {
		if strings.Contains(line, "ALLOW IN") && !strings.Contains(line, "/udp") {
			f.rules += line
		}
	}
	if !namesLinks(status) && !strings.Contains(status, "allow (routed)") {
		f.forward = "ufw route allow out on tarn+ && ufw route allow in on tarn+"
	}
	return f
}

// activeFirewall returns nil if none is switched on that tarn knows. address is the machine's.
func activeFirewall(ctx context.Context, address string) *firewall {
	return cmp.Or(findFirewalld(ctx, address), findUFW(ctx))
}

// CheckFirewall notes the ports that no rule of the active firewall names. A wider rule may admit them all the same.
func CheckFirewall(ctx context.Context, address string, ports []string) []Finding {
	f := activeFirewall(ctx, address)
	if f == nil {
		return nil
	}
	missing := unnamedPorts(f.rules, ports)
	if len(missing) == 0 {
		return nil
	}
	return []Finding{Wrong("firewall", f.open(missing), "%s is active, and has no rule for TCP port %s", f.name, strings.Join(missing, ", ")).note()}
}

func unnamedPorts(rules string, ports []string) []string {
	words := regexp.MustCompile(`\w+`).FindAllString(strings.ToLower(rules), -1)
	return slices.DeleteFunc(slices.Clone(ports), func(port string) bool {
		return slices.Contains(words, port) || port == nfsPort && slices.Contains(words, "nfs")
	})
}

// checkForwarding notes a firewall that keeps clients from service addresses of mode l3.
func checkForwarding(ctx context.Context) []Finding {
	const text = "%s drops forwarded packets, and no rule names tarn's links: clients cannot reach addresses of mode l3"
	if f := activeFirewall(ctx, ""); f != nil && f.forward != "" {
		return []Finding{Wrong("addresses", f.forward, text, f.name).note()}
	}
	if dropsForwarded(filterRules(ctx)) {
		const fix = "iptables -I FORWARD -o tarn+ -j ACCEPT; iptables -I FORWARD -i tarn+ -j ACCEPT"
		return []Finding{Wrong("addresses", fix, text+". Add the next rules to those that are loaded at boot, too", "the firewall").note()}
	}
	return nil
}

// filterRules returns the rules as nft and iptables print them.
func filterRules(ctx context.Context) (rules string) {
	for _, command := range [][]string{{"nft", "list", "ruleset"}, {"iptables", "-S"}, {"ip6tables", "-S"}} {
		out, _ := output(ctx, toolTime, command[0], command[1:]...) // a program that is missing has made no rules
		rules += out + "\n"
	}
	return rules
}

var forwardPolicyDrops = regexp.MustCompile(`hook forward .*policy drop|(?m:^-P FORWARD DROP)`)

func dropsForwarded(rules string) bool {
	return forwardPolicyDrops.MatchString(rules) && !namesLinks(rules)
}

func namesLinks(rules string) bool {
	return strings.Contains(rules, "tarn+") || strings.Contains(rules, "tarn*")
}
