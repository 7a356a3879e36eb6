package install

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// proxmoxDir has the configuration of Proxmox VE. Its firewall reads the same files with iptables and with nftables.
const proxmoxDir = "/etc/pve"

// findProxmox returns nil unless the firewall of Proxmox is enabled for the cluster and for this node. Its rules are those
// that hold for an interface, or for any if link is "".
func findProxmox(dir, link string) *firewall {
	node, _ := os.Hostname() // without it the node has no file
	node, _, _ = strings.Cut(node, ".")
	cluster, host := readProxmox(filepath.Join(dir, "firewall/cluster.fw")), readProxmox(filepath.Join(dir, "nodes", node, "host.fw"))
	if cluster.option("enable") != "1" || host.option("enable") == "0" {
		return nil
	}
	f := &firewall{name: "Proxmox's firewall", open: func(ports []string, protocol string) string {
		return "pvesh create /nodes/" + node + "/firewall/rules --type in --action ACCEPT --proto " + protocol + " --dport " + strings.Join(ports, ",") + " --enable 1"
	}}
	if cluster.option("policy_in") == "accept" {
		f.rules = allPorts
	}
	for _, rule := range slices.Concat(host["rules"], cluster["rules"]) {
		if rule.holdsFor(link) && rule[0] == "group" && len(rule) > 1 {
			for _, member := range cluster["group "+rule[1]] {
				f.rules += member.admitted(link)
			}
		}
		f.rules += rule.admitted(link)
	}
	return f
}

// proxmoxFile has the lines of each section of a firewall's file, in lower case and without comments.
type proxmoxFile map[string][]proxmoxLine

// proxmoxLine has the words of a line, and at least one.
type proxmoxLine []string

func readProxmox(path string) proxmoxFile {
	text, _ := os.ReadFile(path) // a missing file has the defaults
	file, section := proxmoxFile{}, ""
	for line := range strings.Lines(strings.ToLower(string(text))) {
		line, _, _ = strings.Cut(line, "#")
		switch words := strings.Fields(line); {
		case len(words) == 0:
		case strings.HasPrefix(words[0], "["):
			section = strings.Trim(strings.Join(words, " "), "[]")
		default:
			file[section] = append(file[section], words)
		}
	}
	return file
}

func (f proxmoxFile) option(name string) string {
	for _, line := range f["options"] {
		if value, ok := strings.CutPrefix(strings.Join(line, ""), name+":"); ok {
			return value
		}
	}
	return ""
}

// value returns the word after one of the flags, which may have one dash or two.
func (l proxmoxLine) value(flags ...string) string {
	for i := 1; i < len(l); i++ {
		if strings.HasPrefix(l[i-1], "-") && slices.Contains(flags, strings.TrimLeft(l[i-1], "-")) {
			return l[i]
		}
	}
	return ""
}

func (l proxmoxLine) holdsFor(link string) bool {
	return link == "" || l.value("i") == "" || strings.EqualFold(l.value("i"), link)
}

// admitted returns the TCP ports that a rule admits. A disabled rule begins with "|", and no macro has tarn's ports.
func (l proxmoxLine) admitted(link string) string {
	if len(l) < 2 || l[0] != "in" || l[1] != "accept" || !l.holdsFor(link) || cmp.Or(l.value("p", "proto"), "tcp") != "tcp" {
		return ""
	}
	return cmp.Or(l.value("dport"), allPorts) + "\n"
}
