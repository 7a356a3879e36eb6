package config

import (
	"cmp"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
)

// Gossip configures the membership protocol through which nodes and agents see each other. It provides
// only hints; both work without it.
type Gossip struct {
	// Enabled gives the other keys defaults that follow the daemon's own address, and takes the key from the leader.
	Enabled bool `toml:"enabled"`
	// Bind is IP:port, UDP and TCP. Empty without Enabled: no gossip.
	Bind string `toml:"bind"`
	// Advertise is IP:port that others use. Default: as bound, or with Enabled the daemon's address.
	Advertise string `toml:"advertise"`
	// KeyFile holds 32 bytes, raw or in base64 or hex, the same in the whole
	// cluster. Default: gossip.key in the PKI directory.
	KeyFile string `toml:"key_file"`
	// Join names members, host:port.
	Join []string `toml:"join"`
	// Profile is local, lan, wan or quiet. Default: lan, or with Enabled quiet.
	Profile string `toml:"profile"`
}

// The gossip ports of Enabled.
const (
	NodeGossipPort  = "7402"
	AgentGossipPort = "7412"
)

// Defaults returns g with defaults in place of zero values. listen is the daemon's main listener.
func (g Gossip) Defaults(pkiDir, listen, port string) Gossip {
	if g.Enabled {
		host, _, _ := net.SplitHostPort(listen)
		if net.ParseIP(host) == nil {
			host = "0.0.0.0"
		}
		g.Bind, g.Profile = cmp.Or(g.Bind, net.JoinHostPort(host, port)), cmp.Or(g.Profile, "quiet")
	}
	g.KeyFile = cmp.Or(g.KeyFile, filepath.Join(pkiDir, "gossip.key"))
	g.Profile = cmp.Or(g.Profile, "lan")
	return g
}

// Validate adds the problems of g to p.
func (g Gossip) Validate(p *Problems) {
	if g.Bind == "" {
		return
	}
	p.Listens("gossip.bind", g.Bind)
	if g.Advertise != "" {
		p.Reachable("gossip.advertise", g.Advertise)
	}
	for _, a := range g.Join {
		p.Reachable("gossip.join", a)
	}
	p.Check(slices.Contains([]string{"local", "lan", "wan", "quiet"}, g.Profile), "gossip.profile is %q, local, lan, wan and quiet are allowed", g.Profile)
}

// Admin is the plain listener for /metrics, /livez and /readyz.
type Admin struct {
	// Listen is host:port. Default 127.0.0.1:7401 of a node, 127.0.0.1:7411 of an agent.
	Listen string `toml:"listen"`
	// Pprof serves /debug/pprof too.
	Pprof bool `toml:"pprof"`
}

// AdminCapability is the capability under which an agent registers its Admin.Listen, for the discovery
// of Prometheus' targets.
const AdminCapability = "admin_listen"

// NFSCapability is the capability under which an agent registers the host:port of its NFS server, if it knows that.
const NFSCapability = "nfs_address"

// Log configures a daemon's logging.
type Log struct {
	// Level is debug, info (default), warn or error.
	Level string `toml:"level"`
	// Format is text (default) or json.
	Format string `toml:"format"`
}

// Defaults returns l with defaults in place of zero values.
func (l Log) Defaults() Log {
	return Log{Level: cmp.Or(l.Level, "info"), Format: cmp.Or(l.Format, "text")}
}

// Validate adds the problems of l to p.
func (l Log) Validate(p *Problems) {
	var level slog.Level
	p.Check(level.UnmarshalText([]byte(l.Level)) == nil, "log.level is %q, debug, info, warn and error are allowed", l.Level)
	p.Check(l.Format == "text" || l.Format == "json", "log.format is %q, text and json are allowed", l.Format)
}

// New returns a logger that writes to w. It expects a validated configuration.
func (l Log) New(w io.Writer) *slog.Logger {
	var level slog.Level
	if level.UnmarshalText([]byte(l.Level)) != nil {
		level = slog.LevelInfo
	}
	options := &slog.HandlerOptions{Level: level}
	handler := func(w io.Writer) slog.Handler {
		if l.Format == "json" {
			return slog.NewJSONHandler(w, options)
		}
		return slog.NewTextHandler(w, options)
	}
	if isJournal(w) {
		return slog.New(journalHandler{handler(w), handler(errPriority{w})})
	}
	return slog.New(handler(w))
}

// TagRule describes the texts that IsTag accepts, for error messages.
const TagRule = "1 to 32 letters, digits, '.', '_' or '-'"

var tagPattern = regexp.MustCompile(`^[\w.-]{1,32}$`)

// IsTag reports whether text is a valid tag for a network interface.
func IsTag(text string) bool { return tagPattern.MatchString(text) }

// Interface is a network interface on which the host may have service addresses and share servers: [[interface]] in
// agent.toml.
type Interface struct {
	Name string `toml:"name"`
	// Tags are the names by which address pools and subnets select the interface.
	Tags []string `toml:"tags"`
	// Prefixes limit the addresses that may be used outside of VLANs. Default: no limit.
	Prefixes []netip.Prefix `toml:"prefixes"`
	// ShareNetworks allows share servers, on any VLAN.
	ShareNetworks bool `toml:"share_networks"`
}

// MaxZone is the longest name of an availability zone, in bytes, as in Manila.
const MaxZone = 255
