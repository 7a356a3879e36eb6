package install

import (
	"cmp"
	"context"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	nfsPort = "2049"
	// allPorts stands in a firewall's rules for one that names no port.
	allPorts = " 1-65535 "
)

// firewall is a program that manages the machine's packet filter.
type firewall struct {
	name string
	// rules has the ports, ranges and services that it admits, from anywhere or from some machines.
	rules string
	// open returns the commands that open ports for good. protocol is tcp or udp.
	open func(ports []string, protocol string) string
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
	f := &firewall{name: "firewalld", open: func(ports []string, protocol string) string {
		command := append([]string{"firewall-cmd --permanent"}, zone...)
		for _, port := range ports {
			command = append(command, "--add-port="+port+"/"+protocol)
		}
		return strings.Join(command, " ") + " && firewall-cmd --reload"
	}}
	own, _ := output(ctx, toolTime, "firewall-cmd", append(zone, "--list-all")...) // after a failure all ports are noted
	f.rules = firewalldRules(own, all)
	if !namesLinks(all) {
		f.forward = firewalldForward
	}
	return f
}

var (
	zoneHasSources = regexp.MustCompile(`(?m)^ +sources: \S`)
	zoneAdmitsAll  = regexp.MustCompile(`(?m)^ +target: ACCEPT$|^\s*rule( \w+="[^"]*")* source \w+="[^"]*" accept$`)
)

// firewalldRules returns the rules of the zone own, and of those among all zones that are bound to sources.
func firewalldRules(own, all string) string {
	for zone := range strings.SplitSeq(all, "\n\n") {
		if zoneHasSources.MatchString(zone) {
			own += "\n" + zone
		}
	}
	if zoneAdmitsAll.MatchString(own) {
		return allPorts
	}
	return own
}

// findUFW returns nil unless ufw is enabled.
func findUFW(ctx context.Context, address string) *firewall {
	status, _ := output(ctx, toolTime, "ufw", "status", "verbose") // it may not be installed
	if !strings.Contains(status, "Status: active") {
		return nil
	}
	f := &firewall{name: "ufw", open: func(ports []string, protocol string) string {
		return "ufw allow " + strings.Join(ports, ",") + "/" + protocol
	}}
	f.rules = ufwRules(status, interfaceOf(address))
	if !namesLinks(status) && !strings.Contains(status, "allow (routed)") {
		f.forward = "ufw route allow out on tarn+ && ufw route allow in on tarn+"
	}
	return f
}

// ufwAnyPort matches the column To of a rule without a port: any address or one, perhaps with the protocol.
var ufwAnyPort = regexp.MustCompile(`^(Anywhere|[0-9]+(\.[0-9]+){3}(/[0-9]+)?|[0-9a-f]*:[0-9a-f]*:[0-9a-f:]*(/[0-9]+)?)(/tcp)?$`)

// ufwRules returns the rules in the output of `ufw status verbose` that hold for an interface, or for any if link is "".
func ufwRules(status, link string) (rules string) {
	if strings.Contains(status, "allow (incoming)") {
		return allPorts
	}
	for line := range strings.Lines(status) {
		to, _, allows := strings.Cut(strings.ReplaceAll(line, " (v6)", ""), "ALLOW IN")
		to, on, _ := strings.Cut(strings.TrimSpace(to), " on ")
		switch {
		case !allows || strings.Contains(line, "/udp") || on != "" && link != "" && on != link:
		case ufwAnyPort.MatchString(to):
			return allPorts
		default:
			rules += to + "\n"
		}
	}
	return rules
}

// activeFirewall returns nil if none is switched on that tarn knows. address is the machine's.
func activeFirewall(ctx context.Context, address string) *firewall {
	return cmp.Or(findFirewalld(ctx, address), findUFW(ctx, address), findProxmox(proxmoxDir, interfaceOf(address)))
}

// CheckFirewall notes the addresses, host:port, that no rule of the active firewall admits. It does not ask from which
// machines a rule admits them.
func CheckFirewall(ctx context.Context, addresses []string) (all []Finding) {
	ports := map[string][]string{}
	for _, address := range addresses {
		if host, port, err := net.SplitHostPort(address); err == nil {
			ports[host] = append(ports[host], port)
		}
	}
	for _, host := range slices.Sorted(maps.Keys(ports)) { // each interface may have rules of its own
		f := activeFirewall(ctx, host)
		if f == nil {
			return nil
		}
		if missing := unnamedPorts(f.rules, ports[host]); len(missing) > 0 {
			all = append(all, Wrong("firewall", f.open(missing, "tcp"), "%s is active, and has no rule for TCP port %s", f.name, strings.Join(missing, ", ")).note())
		}
	}
	return all
}

// portRange matches a TCP port or a range of them, as the firewalls write it.
var portRange = regexp.MustCompile(`^([0-9]+)(?:[-:]([0-9]+))?(?:/tcp)?$`)

func unnamedPorts(rules string, ports []string) []string {
	words := regexp.MustCompile(`[\w./:-]+`).FindAllString(strings.ToLower(rules), -1)
	return slices.DeleteFunc(slices.Clone(ports), func(port string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return namesPort(word, port) })
	})
}

func namesPort(word, port string) bool {
	m := portRange.FindStringSubmatch(word)
	if m == nil {
		return port == nfsPort && (word == "nfs" || word == "nfs3")
	}
	number := func(digits string) int { n, _ := strconv.Atoi(digits); return n }
	return number(m[1]) <= number(port) && number(port) <= number(cmp.Or(m[2], m[1]))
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
