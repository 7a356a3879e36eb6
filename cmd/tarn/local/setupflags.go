package local

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/identity"
	"tarn/internal/config"
)

// given returns the flags that have a value, apart from --yes, which every mode takes.
func (c *SetupCmd) given() []string {
	all := map[string]bool{
		"--address": c.Address != "", "--cluster": c.Cluster != "", "--dns-name": len(c.DNSName) > 0, "--domain": c.Domain != "",
		"--dry-run": c.DryRun, "--interface": c.Interface != "", "--invite": c.Invite, "--join": c.Join != "",
		"--leave": c.Leave, "--lost": c.Lost != "", "--name": c.Name != "", "--new-cluster": c.NewCluster,
		"--nfs": c.NFS != "", "--node": len(c.Node) > 0, "--offsite": c.Offsite, "--pool": len(c.Pool) > 0,
		"--reclaim": c.Reclaim != "", "--rejoin": c.Rejoin != "", "--returning": c.Returning != "", "--share-networks": c.ShareNetworks,
		"--storage-only": c.StorageOnly, "--tag": len(c.Tag) > 0, "--was": c.Was != "", "--with-node": c.WithNode,
		"--witness": c.Witness, "--writable": c.Writable, "--zone": c.Zone != "",
		"--client-address": c.ClientAddress != "", "--replication-address": c.ReplicationAddress != "",
		"--gossip": c.Gossip, "--no-gossip": c.NoGossip, "--lease-renew": c.LeaseRenew != 0,
	}
	maps.DeleteFunc(all, func(_ string, given bool) bool { return !given })
	return slices.Sorted(maps.Keys(all))
}

// flagRule says which flags may stand beside one flag.
type flagRule struct {
	flag string
	// It needs one of needs, allows no others than only, and none of never. An empty list says nothing.
	needs, only, never string
}

// flagRules are tried in order, so that a mode comes before its options.
var flagRules = []flagRule{
	{flag: "--invite", only: "--storage-only --offsite --returning --with-node --lost"},
	{flag: "--leave", only: "--dry-run"},
	{flag: "--reclaim", only: "--was --dry-run"},
	{flag: "--interface", only: "--tag --share-networks --dry-run"},
	{flag: "--node", only: "--address --replication-address --client-address --dry-run"},
	{flag: "--rejoin", never: "--writable --dns-name"},
	{flag: "--witness", never: "--writable --replication-address --client-address"},
	{flag: "--lease-renew", never: "--join --rejoin"},
	{flag: "--was", needs: "--reclaim"},
	{flag: "--tag", needs: "--interface"},
	{flag: "--share-networks", needs: "--interface"},
	{flag: "--domain", needs: "--pool"},
	{flag: "--offsite", needs: "--invite --join"},
	{flag: "--storage-only", needs: "--invite"},
	{flag: "--returning", needs: "--invite"},
	{flag: "--lost", needs: "--invite", never: "--returning --offsite"},
	{flag: "--with-node", needs: "--returning", never: "--storage-only --offsite"},
}

const flagsHint = "`tarn setup --help` says what each flag is for"

// check applies the rule to the flags that were given.
func (r flagRule) check(given []string) error {
	if !slices.Contains(given, r.flag) {
		return nil
	}
	needs, only, never := strings.Fields(r.needs), strings.Fields(r.only), strings.Fields(r.never)
	if len(needs) > 0 && !slices.ContainsFunc(needs, func(flag string) bool { return slices.Contains(given, flag) }) {
		return command.Usage("%s goes with %s", r.flag, strings.Join(needs, " or ")).Next(flagsHint)
	}
	for _, other := range given {
		if slices.Contains(never, other) || len(only) > 0 && other != r.flag && !slices.Contains(only, other) {
			return command.Usage("%s does not go with %s", other, r.flag).Next(flagsHint)
		}
	}
	return nil
}

var hostName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]*$`)

// checkFlags refuses flags that do not go together, and values that are wrong on any machine.
func (c *SetupCmd) checkFlags() error {
	given := c.given()
	for _, rule := range flagRules {
		if err := rule.check(given); err != nil {
			return err
		}
	}
	var names config.Problems
	names.DNSNames("--dns-name", c.DNSName)
	for _, s := range [][2]string{{"--replication-address", c.ReplicationAddress}, {"--client-address", c.ClientAddress}} {
		if ip := net.ParseIP(s[1]); s[1] != "" && (ip.IsUnspecified() || ip == nil && !hostName.MatchString(s[1])) {
			return command.Usage("%s takes one name or IP address of this machine, without prefix length or port", s[0]).Next("`ip -brief address` lists the addresses")
		}
	}
	switch {
	case len(names.All) > 0:
		return command.Usage("%w", errors.Join(names.All...))
	case c.LeaseRenew != 0 && (c.LeaseRenew < time.Second || c.LeaseRenew > 5*time.Second):
		return command.Usage("--lease-renew may be 1s to 5s, since three renewals have to fit into a lease")
	case c.Domain != "" && !serverName.MatchString(c.Domain):
		return command.Usage("--domain may have up to 63 letters, digits, '.', '_' and '-'")
	case c.Cluster != "" && !identity.ValidCluster(c.Cluster):
		return command.Usage("--cluster may have lower-case letters, digits, dots and hyphens")
	}
	return nil
}

// checkToken refuses the flags that contradict the token of --join or --rejoin.
func (c *SetupCmd) checkToken(i install.Invitation) error {
	token, _ := identity.ParseToken(i.Host) // ParseInvitation has checked it
	switch {
	case c.Offsite && !i.Offsite:
		return command.Usage("this token would make the machine a full member, with the rights of an operator").
			Next("`tarn setup --invite --offsite` at home prints one for an off-site host")
	case i.Offsite && (c.Witness || c.Writable || c.NFS+c.Address+c.ReplicationAddress+c.ClientAddress != ""):
		return command.Usage("this token is for an off-site host, which takes none of --witness, --writable, --nfs and --address, nor another address").
			Next("give only --pool, or take a token of `tarn setup --invite`")
	case i.Offsite && c.Gossip:
		return errOffsiteGossip()
	case c.Cluster != "" && c.Cluster != token.Cluster:
		return command.Usage("--cluster %s: the token is for cluster %s", c.Cluster, token.Cluster).Next("leave --cluster out")
	case c.Name != "" && i.Returning != "" && c.Name != i.Returning:
		return command.Usage("--name %s: the token is for host %s, which keeps its name", c.Name, i.Returning).Next("leave --name out")
	}
	return nil
}

// setting is a flag that describes the machine. wanted is its value, and present is that of the machine.
type setting struct{ flag, wanted, present, change string }

// checkPresent refuses each flag that differs from a machine that is set up, unless the command changes that setting.
// So the command of the first setup can be repeated.
func (c *SetupCmd) checkPresent(d daemons, i install.Invitation) error {
	if err := c.checkRole(d, i); err != nil {
		return err
	}
	for _, s := range c.settings(d) {
		if s.wanted != "" && s.wanted != s.present {
			return command.Usage("%s %s: this machine is set up with %s, and this command does not change that", s.flag, s.wanted, s.present).
				Next("leave %s out; %s", s.flag, s.change)
		}
	}
	return nil
}

// checkRole is the part of checkPresent about the machine's daemons and its cluster.
func (c *SetupCmd) checkRole(d daemons, i install.Invitation) error {
	offsite := d.agent != nil && d.agent.Offsite.Enabled
	switch {
	case c.Witness && d.agent != nil:
		return command.Usage("--witness: this machine is set up as a storage host").Next("%s", startAnew())
	case c.ReplicationAddress+c.ClientAddress != "" && (d.agent == nil || offsite):
		return command.Usage("a witness and an off-site host have no address for replication or for clients").Next("run the command on the servers")
	case c.NewCluster && d.node == nil:
		return command.Usage("--new-cluster: this machine has joined a cluster").Next("%s", startAnew())
	case len(c.DNSName) > 0 && d.node == nil:
		return command.Usage("--dns-name: this machine has no control-plane node").Next("run the command on those that have one")
	case i.Offsite && !offsite:
		return command.Usage("the token is for an off-site host, and this machine is set up as a server").Next("%s", startAnew())
	case c.Join != "" && !offsite && d.isOfAnotherAuthority(i):
		return command.Usage("--join: this machine is set up, with another authority than the token has").Next("%s", startAnew())
	case c.Join != "" && offsite:
		return d.checkInvitation(i)
	}
	for _, pool := range c.Pool {
		if c.Rejoin != "" && !d.hasPool(pool, c.Domain) {
			return command.Usage("--pool %s: --rejoin adds and changes no pool of a machine that is set up", pool).
				Next("leave --pool out; `tarn setup --pool %s` then adds it", pool)
		}
	}
	return nil
}

func startAnew() string {
	return fmt.Sprintf("to set it up anew: `tarn setup --leave` and `%s`, which leave the data in the pools", install.Purge())
}

// settings returns the settings that the command takes as given.
func (c *SetupCmd) settings(d daemons) []setting {
	name, address := d.nameAndAddress()
	if d.node == nil && d.agent != nil && c.ReplicationAddress != "" { // --address then gave the one for clients
		address = cmp.Or(d.agent.ExportHost, address)
	}
	all := []setting{{"--name", c.Name, name, startAnew()}}
	if own, err := identity.LoadMaterial(d.pkiDir()); err == nil { // --rejoin may have to replace it
		all = append(all, setting{"--cluster", c.Cluster, own.Identity().Cluster, startAnew()})
	}
	if !c.moves() {
		all = append(all, setting{"--address", c.Address, cmp.Or(address, "none"), "`tarn setup --address " + c.Address + "` alone changes it"})
	}
	if d.agent != nil && !c.moves() {
		all = append(all,
			setting{"--replication-address", c.ReplicationAddress, d.agent.ReplicationHost(), "`tarn setup --replication-address " + c.ReplicationAddress + "` alone changes it"},
			setting{"--client-address", c.ClientAddress, d.agent.ExportHost, "`tarn setup --client-address " + c.ClientAddress + "` alone changes it"})
	}
	if c.LeaseRenew != 0 {
		all = append(all, setting{"--lease-renew", c.LeaseRenew.String(), d.leaseRenew().String(), "lease.renew in the files of " + install.ConfigDir + " on all machines changes it, with restarts"})
	}
	if d.node != nil && !c.setsNames() {
		all = append(all, setting{"--dns-name", joinSorted(c.DNSName), cmp.Or(joinSorted(d.node.DNSNames), "none"),
			"`tarn setup --dns-name " + joinSorted(c.DNSName) + "` alone changes it"})
	}
	if d.agent != nil {
		edit := " in " + install.AgentFile + " changes it, with a restart of " + install.AgentUnit
		all = append(all,
			setting{"--zone", c.Zone, d.agent.AvailabilityZone, "availability_zone" + edit},
			setting{"--nfs", c.NFS, d.agent.Export.Server, "export.server" + edit})
	}
	return all
}

func joinSorted(names []string) string { return strings.Join(slices.Sorted(slices.Values(names)), ",") }

// moves reports whether the command changes the addresses of a machine that is set up.
func (c *SetupCmd) moves() bool {
	return (c.Address+c.ReplicationAddress+c.ClientAddress != "" || len(c.Node) > 0) && len(c.Pool)+len(c.DNSName) == 0 && c.Join+c.Rejoin == "" && !c.Writable
}

// setsNames reports whether the command changes the DNS names of a machine that is set up.
func (c *SetupCmd) setsNames() bool {
	return len(c.DNSName) > 0 && len(c.Pool) == 0 && c.Join+c.Address+c.ReplicationAddress+c.ClientAddress == "" && !c.Writable
}

func (d daemons) nameAndAddress() (name, address string) {
	if d.node != nil {
		name, address = d.node.Name, d.node.Advertise
	}
	if d.agent != nil {
		name, address = d.agent.Name, cmp.Or(address, d.agent.Advertise)
	}
	address, _, _ = net.SplitHostPort(address) // an off-site host has none
	return name, address
}

func (d daemons) leaseRenew() time.Duration {
	if d.node != nil {
		return d.node.Lease.Renew
	}
	return d.agent.Lease.Renew
}

// hasPool reports whether the agent uses a pool, in the given domain unless that is "".
func (d daemons) hasPool(name, domain string) bool {
	return d.agent != nil && slices.ContainsFunc(d.agent.Pools, func(p conf.PoolConfig) bool {
		return p.Name == name && (domain == "" || p.ReplicationDomain == domain)
	})
}

// warnOfStorageFlags names the flags that mean nothing to a witness. The released Ansible role gives them to every machine.
func (c *SetupCmd) warnOfStorageFlags(a *App) {
	for _, flag := range c.given() {
		if flag == "--zone" || flag == "--nfs" {
			fmt.Fprintf(a.Stderr, "warning: %s has no effect on a witness, which has no storage\n", flag)
		}
	}
}
