package install

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

const nfsPort = "2049"

// firewall is a program that manages the machine's packet filter.
type firewall struct {
	name string
	// list is the command that prints its rules. It prints active, or the firewall is off.
	list   []string
	active string
	// open returns the commands that open TCP ports for good, and forward has those that let packets pass tarn's links.
	open    func(ports []string) string
	forward string
}

var firewalls = []firewall{
	{
		name: "firewalld", list: []string{"firewall-cmd", "--list-all-zones"}, active: "target:",
		open: func(ports []string) string {
			return "firewall-cmd --permanent --add-port=" + strings.Join(ports, "/tcp --add-port=") + "/tcp && firewall-cmd --reload"
		},
		forward: "firewall-cmd --permanent --new-zone=tarn && firewall-cmd --permanent --zone=tarn --add-interface=tarn+ && " +
			"firewall-cmd --permanent --zone=tarn --set-target=ACCEPT && firewall-cmd --permanent --new-policy=to-tarn && " +
			"firewall-cmd --permanent --policy=to-tarn --add-ingress-zone=ANY && firewall-cmd --permanent --policy=to-tarn --add-egress-zone=tarn && " +
			"firewall-cmd --permanent --policy=to-tarn --set-target=ACCEPT && firewall-cmd --reload",
	},
	{
		name: "ufw", list: []string{"ufw", "status"}, active: "Status: active",
		open:    func(ports []string) string { return "ufw allow " + strings.Join(ports, ",") + "/tcp" },
		forward: "ufw route allow out on tarn+ && ufw route allow in on tarn+",
	},
}

// activeFirewall returns the firewall that is switched on, and its rules. ok is false if there is none that tarn knows.
func activeFirewall(ctx context.Context) (f firewall, rules string, ok bool) {
	for _, f := range firewalls {
		if rules, err := output(ctx, toolTime, f.list[0], f.list[1:]...); err == nil && strings.Contains(rules, f.active) {
			return f, rules, true
		}
	}
	return firewall{}, "", false
}

// CheckFirewall notes the ports that no rule of the active firewall names. A wider rule may admit them all the same.
func CheckFirewall(ctx context.Context, ports []string) []Finding {
	f, rules, ok := activeFirewall(ctx)
	missing := unnamedPorts(rules, ports)
	if !ok || len(missing) == 0 {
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
	switch f, rules, ok := activeFirewall(ctx); {
	case ok && !namesLinks(rules):
		return []Finding{Wrong("addresses", f.forward, text, f.name).note()}
	case !ok && dropsForwarded(filterRules(ctx)):
		const fix = "iptables -I FORWARD -o tarn+ -j ACCEPT; iptables -I FORWARD -i tarn+ -j ACCEPT; add both to the rules that are loaded at boot"
		return []Finding{Wrong("addresses", fix, text, "the firewall").note()}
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
