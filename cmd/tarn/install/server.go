package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/BurntSushi/toml"

	tarnv1 "tarn/proto/tarn/v1"
)

// Server describes how a machine is to be set up.
type Server struct {
	Name, Zone, Address string
	// ReplicationAddress and ClientAddress replace Address for other agents and for NFS clients. They may be empty.
	ReplicationAddress, ClientAddress string
	// Pools is empty on a witness.
	Pools []string
	// Domain is the replication domain of the pools. Default: main.
	Domain string
	// NFS is the value of export.server.
	NFS string
	// Join has the addresses of the cluster's control-plane nodes. It is empty if the machine starts a
	// new cluster.
	Join []string
	// Node is true if the machine runs a control-plane node.
	Node bool
	// DNSNames is the node's dns_names.
	DNSNames []string
	// Writable is true if the machine serves writable shares.
	Writable bool
	// Offsite is true if the machine only keeps copies. It then has no address, node or NFS server.
	Offsite bool
	// Gossip is true if its daemons take part in the gossip ring.
	Gossip bool
	// Lease has the times of the machine's cluster. If it is nil, the machine gets those of a small new one.
	Lease *tarnv1.LeaseTimes
}

// NodeAddress returns the address of the machine's control-plane node.
func (s Server) NodeAddress() string { return net.JoinHostPort(s.Address, "7400") }

func (s Server) agentAddress() string {
	return net.JoinHostPort(cmp.Or(s.ReplicationAddress, s.Address), "7410")
}

func (s Server) exportHost() string { return cmp.Or(s.ClientAddress, s.Address) }

// Nodes returns the addresses in Join, preceded by that of the local node if Join lacks it.
func (s Server) Nodes() []string {
	if s.Node && !slices.Contains(s.Join, s.NodeAddress()) {
		return append([]string{s.NodeAddress()}, s.Join...)
	}
	return s.Join
}

// List formats texts as a TOML array.
func List(texts []string) string {
	quoted := make([]string, len(texts))
	for i, t := range texts {
		quoted[i] = strconv.Quote(t)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// NodeConfig returns the content of NodeFile.
func (s Server) NodeConfig() string {
	cluster := "bootstrap_expect = 1"
	if len(s.Join) > 0 {
		cluster = "join = " + List(s.Join)
	}
	if len(s.DNSNames) > 0 {
		cluster += "\ndns_names = " + List(s.DNSNames)
	}
	return fmt.Sprintf("name = %q\ndata_dir = %q\nadvertise = %q\n%s\n%s", s.Name, NodeDir, s.NodeAddress(), cluster, nodeLeases(s.Lease)+s.gossipTable())
}

func (s Server) gossipTable() string {
	if s.Gossip {
		return GossipTable
	}
	return ""
}

// AgentConfig returns the content of AgentFile.
func (s Server) AgentConfig(ctx context.Context) (string, error) {
	advertise, offsite := fmt.Sprintf("advertise = %q\n", s.agentAddress()), ""
	if s.exportHost() != cmp.Or(s.ReplicationAddress, s.Address) {
		advertise += fmt.Sprintf("export_host = %q\n", s.exportHost())
	}
	if s.Offsite {
		advertise, offsite = "", "\n[offsite]\nenabled = true\nhold = \"30d\"\n"
	}
	text := fmt.Sprintf("name = %q\ndata_dir = %q\n%sjoin = %s\navailability_zone = %q\nstorage = \"zfs\"\n%s", s.Name, AgentDir, advertise, List(s.Nodes()), s.Zone, offsite)
	for _, pool := range s.Pools {
		table, err := PoolTable(ctx, pool, cmp.Or(s.Domain, "main"))
		if err != nil {
			return "", err
		}
		text += table
	}
	text += map[string]string{"kernel": "\n[export]\nserver = \"kernel\"\n", "ganesha": "\n[export]\nserver = \"ganesha\"\nlisten = \"" + s.nfsAddress() + "\"\n"}[s.NFS]
	if s.Writable {
		text += WritableTable(s.exportHost())
	}
	return text + agentLeases(s.Lease) + s.gossipTable() + "\n[helper]\nsocket = \"/run/tarn/helper.sock\"\ndeadman_socket = \"/run/tarn-deadman/deadman.sock\"\nadopt = " + strconv.FormatBool(!s.Offsite) + "\n", nil
}

// PoolTable returns the [[pool]] table of AgentFile for one pool.
func PoolTable(ctx context.Context, pool, domain string) (string, error) {
	out, err := output(ctx, toolTime, "zfs", "list", "-H", "-o", "mountpoint", pool)
	text := fmt.Sprintf("\n[[pool]]\nname = %q\nreplication_domain = %q\n", pool, domain)
	if out != "/"+pool { // the helper has to know where replicas are mounted
		text += fmt.Sprintf("mountpoint = %q\n", path.Join("/", pool, "tarn"))
	}
	return text, err
}

func (s Server) nfsAddress() string {
	if strings.Contains(s.Address+s.ClientAddress, ":") {
		return "[::]:2049"
	}
	return "0.0.0.0:2049"
}

// PrepareNFS starts the kernel's server, or lets the helper start an NFS-Ganesha.
func (s Server) PrepareNFS(ctx context.Context) error {
	switch s.NFS {
	case "kernel":
		return Systemctl(ctx, "enable", "--now", "nfs-server.service")
	case "ganesha":
		const dropIn = "# NFS-Ganesha is a child of the helper.\n[Service]\nIPAddressAllow=any\nCapabilityBoundingSet=~\nRestrictSUIDSGID=no\nSystemCallFilter=open_by_handle_at\n"
		return errors.Join(Write("/etc/systemd/system/tarn-helper.service.d/ganesha.conf", dropIn, 0o644), Systemctl(ctx, "daemon-reload"))
	}
	return nil
}

// FindNFS returns the server to use: the kernel's, unless only NFS-Ganesha is installed or can
// serve this ZFS.
func FindNFS() string {
	if tool("ganesha.nfsd") != "" && (tool("exportfs") == "" || !Exists(moduleVersion)) {
		return "ganesha"
	}
	return "kernel"
}

// SetKey sets a top-level key of a TOML file to value, which is in TOML syntax. An empty value removes
// the key. All other lines are preserved.
func SetKey(file, key, value string) error {
	line := ""
	if value != "" {
		line = key + " = " + value + "\n"
	}
	return edit(file, "set "+key+" = "+value, func(text string) string {
		head := regexp.MustCompile(`(?m)^[ \t]*\[`).Split(text, 2)[0]
		at := regexp.MustCompile(`(?m)^[ \t]*` + key + `[ \t]*=[ \t]*(\[("[^"]*"|[^\]])*\])?.*\n?`).FindStringIndex(head)
		if at == nil {
			at = []int{0, 0}
		}
		return text[:at[0]] + line + text[at[1]:]
	})
}

// RenamePool gives the [[pool]] table of former a new name, and drops a table that had this name.
func RenamePool(file, former, pool string) error {
	named := func(name string) *regexp.Regexp {
		return regexp.MustCompile(`(?m)^[ \t]*name[ \t]*=[ \t]*["']` + regexp.QuoteMeta(name) + `["'].*$`)
	}
	lines := fmt.Sprintf("name = %q\nformer_name = %q", pool, former)
	return edit(file, "give pool "+former+" "+strings.ReplaceAll(lines, "\n", " and "), func(text string) string {
		tables := strings.Split(regexp.MustCompile(`(?m)^[ \t]*\[`).ReplaceAllString(text, "\x00$0"), "\x00")
		isPool := func(name string) func(string) bool {
			return func(t string) bool {
				return strings.HasPrefix(strings.TrimSpace(t), "[[pool]]") && named(name).MatchString(t)
			}
		}
		if !slices.ContainsFunc(tables, isPool(former)) {
			return text
		}
		tables = slices.DeleteFunc(tables, isPool(pool))
		i := slices.IndexFunc(tables, isPool(former))
		tables[i] = named(former).ReplaceAllLiteralString(regexp.MustCompile(`(?m)^[ \t]*former_name\b.*\n?`).ReplaceAllString(tables[i], ""), lines)
		return strings.Join(tables, "")
	})
}

// Append adds a table to the end of a file.
func Append(file, table string) error {
	return edit(file, "add"+strings.ReplaceAll(table, "\n", " "), func(text string) string { return text + table })
}

// Remove removes a table that Append has added, unless a person has changed it.
func Remove(file, table string) error {
	name, _, _ := strings.Cut(strings.TrimSpace(table), "\n")
	whole, found := regexp.MustCompile(regexp.QuoteMeta(table)+`(\s*\[|\s*$)`), false
	err := edit(file, "remove "+name, func(text string) string {
		found = whole.MatchString(text)
		return whole.ReplaceAllString(text, "$1")
	})
	if err == nil && !found {
		return fmt.Errorf("remove %s from %s by hand: it is not as tarn setup writes it", name, file)
	}
	return err
}

// edit applies change to a TOML file, and keeps the file's owner and mode. If the result is not valid
// TOML, the error asks the user to perform action by hand.
func edit(file, action string, change func(string) string) error {
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	text := change(strings.TrimPrefix(string(old), "\ufeff"))
	if _, err := toml.Decode(text, &map[string]any{}); err != nil {
		return fmt.Errorf("%s in %s by hand: %w", action, file, err)
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	return errors.Join(Write(file, text, info.Mode().Perm()), os.Chown(file, int(owner.Uid), int(owner.Gid)))
}
