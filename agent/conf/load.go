package conf

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/internal/config"
	"tarn/zfs"
)

// Storage engines that this build has.
const (
	// StorageDir keeps datasets in plain directories.
	StorageDir = "dir"
	// StorageZFS drives zfs(8) and zpool(8) of this machine.
	StorageZFS = "zfs"
)

// Validate returns every rule that c breaks, each naming its key. It expects
// Defaults to have been applied.
func (c Config) Validate() []error {
	v := &config.Problems{}
	v.Check(c.DataDir != "", "data_dir is required")
	checkNamePart(v, "name", c.Name)
	checkNamePart(v, "backend", c.Backend)
	v.Check(c.AvailabilityZone != "" && len(c.AvailabilityZone) <= config.MaxZone,
		"availability_zone is %q, 1 to %d bytes are needed", c.AvailabilityZone, config.MaxZone)
	v.Check(c.Storage == StorageDir || c.Storage == StorageZFS, "storage: this build has no engine %q: use zfs, or dir for a playground", c.Storage)
	v.Listens("listen", c.Listen)
	if c.Offsite.Enabled {
		v.Check(c.Export.Server == ExportNone && c.Gossip.Bind+c.Stream.PlainListen+c.Writable.Engine == "" && len(c.Interfaces) == 0,
			"offsite: such a host opens no port: remove export, gossip, interface, writable and stream.plain_listen")
	} else {
		v.Reachable("advertise", c.Advertise)
	}
	ring := c.Gossip.Bind != "" && len(c.Gossip.Join) > 0
	v.Check(len(c.Join) > 0 || ring || c.ControlPlane != nil, "join is required: the address of a control-plane node, or gossip.bind and gossip.join")
	for _, a := range c.Join {
		v.Reachable("join", a)
	}
	v.Listens("admin.listen", c.Admin.Listen)
	v.Check(zfs.ValidateComponent(c.Base) == nil && !strings.HasPrefix(c.Base, "."), "base is %q, one component of a dataset name is needed", c.Base)
	v.Check(c.ReportInterval >= 100*time.Millisecond && c.ReportInterval <= time.Minute,
		"report_interval is %s, 100ms to 1m are allowed", c.ReportInterval)
	c.Stream.validate(v)
	c.Export.validate(v)
	c.Writable.validate(v)
	c.Gossip.Validate(v)
	c.validateHelper(v)
	c.Lease.validate(v)
	c.Fence.validate(v, c.Lease.Margin)
	c.Log.Validate(v)
	c.validatePools(v)
	c.validateInterfaces(v)
	return v.All
}

func (c Config) validatePools(v *config.Problems) {
	v.Check(len(c.Pools) > 0, "pool: at least one [[pool]] is needed")
	var names, paths []string
	for i, p := range c.Pools {
		key := fmt.Sprintf("pool[%d].", i)
		v.Check(zfs.ValidateComponent(p.Name) == nil, "%sname is %q, one component of a dataset name is needed", key, p.Name)
		v.Check(!slices.Contains(names, p.Name), "%sname %q is taken by another pool", key, p.Name)
		paths = append(paths, p.checkLocation(v, key, c.Storage, paths))
		v.Check(p.ReservedPercentage >= 0 && p.ReservedPercentage < 100, "%sreserved_percentage is %d, 0 to 99 are allowed", key, p.ReservedPercentage)
		v.Check(p.MaxOverSubscriptionRatio >= 1 && p.MaxOverSubscriptionRatio <= 1000,
			"%smax_over_subscription_ratio is %g, 1 to 1000 are allowed", key, p.MaxOverSubscriptionRatio)
		v.Check(len(p.AvailabilityZone) <= config.MaxZone, "%savailability_zone has %d bytes, up to %d are allowed", key, len(p.AvailabilityZone), config.MaxZone)
		for capability := range p.Capabilities {
			v.Check(!strings.HasPrefix(strings.ToLower(capability), "tarn:"), "%scapabilities: %q is for the agent to say", key, capability)
		}
		names = append(names, p.Name)
	}
}

// checkLocation validates the keys that locate a pool, which differ by storage engine. It returns the
// pool's directory, which no other pool may use, or "" if none is configured.
func (p PoolConfig) checkLocation(v *config.Problems, key, storage string, taken []string) string {
	v.Check(p.Capacity >= 0, "%scapacity must not be negative", key)
	dir, name := p.Path, "path"
	if storage == StorageZFS {
		v.Check(p.Path == "", "%spath is not for storage zfs: a pool is found by its name; remove the key", key)
		v.Check(p.Capacity == 0, "%scapacity is not for storage zfs: the pool says how large it is; remove the key", key)
		dir, name = p.Mountpoint, "mountpoint"
		if dir == "" {
			return ""
		}
	} else {
		v.Check(p.Mountpoint == "", "%smountpoint is for storage zfs: a directory pool mounts below its path; remove the key", key)
	}
	v.Check(filepath.IsAbs(dir) && filepath.Clean(dir) != "/", "%s%s is %q, an absolute path below / is needed", key, name, dir)
	dir = filepath.Clean(dir)
	v.Check(!slices.Contains(taken, dir), "%s%s %q is taken by another pool", key, name, dir)
	return dir
}

func (c Config) validateHelper(v *config.Problems) {
	h := c.Helper
	if h.Socket == "" {
		v.Check(h.DeadmanSocket == "", "helper.deadman_socket without helper.socket")
		return
	}
	v.Check(filepath.IsAbs(h.Socket) && filepath.IsAbs(h.DeadmanSocket) && len(h.Socket) < 100 && len(h.DeadmanSocket) < 100,
		"helper.socket and helper.deadman_socket are absolute paths of less than 100 bytes")
	v.Check(filepath.IsAbs(h.DataDir), "helper.data_dir is %q, an absolute path is needed", h.DataDir)
	v.Check(c.Storage == StorageZFS, "helper is for storage zfs: directories need no rights; remove the table")
	v.Check(c.Export.Server != ExportEmbedded, "export.server embedded runs in the agent, which has no rights with a helper: use kernel or ganesha")
}

func (e ExportConfig) validate(v *config.Problems) {
	switch e.Server {
	case ExportNone:
		v.Check(e == ExportConfig{Server: ExportNone}, "export: with server none nothing else is set: name a server: embedded, kernel or ganesha")
	case ExportEmbedded:
		addr, err := netip.ParseAddrPort(e.Listen)
		v.Check(err == nil && addr.Port() != 0, "export.listen is %q, IP:port is needed with server embedded", e.Listen)
		v.Check(e.ExportsDir == "" && e.Bus == "", "export.exports_dir and export.bus are for other servers than embedded")
	case ExportKernel:
		v.Check(e.Listen == "" && e.Bus == "", "export.listen and export.bus are not for server kernel")
	case ExportGanesha:
		v.Check((e.Listen == "") != (e.ExportsDir == ""),
			"export: server ganesha needs listen, for one that the agent runs, or exports_dir, for one that is there; not both")
		if e.Listen != "" {
			addr, err := netip.ParseAddrPort(e.Listen)
			v.Check(err == nil && addr.Port() != 0, "export.listen is %q, IP:port is needed", e.Listen)
			v.Check(e.Bus == "", "export.bus is for a Ganesha that somebody else runs")
		}
	default:
		v.Check(false, "export.server is %q, none, embedded, kernel and ganesha are allowed", e.Server)
	}
	v.Check(e.Threads >= 0 && e.Threads <= 1024, "export.threads is %d, 1 to 1024 are allowed", e.Threads)
	v.Check(e.ExportsDir == "" || filepath.IsAbs(e.ExportsDir), "export.exports_dir is %q, an absolute path is needed", e.ExportsDir)
}

// validate checks the agent's share of the lease timing rules: a lease must survive two lost renewals,
// and leave a margin in which to stop serving.
func (l LeaseConfig) validate(v *config.Problems) {
	v.Check(l.Renew >= 50*time.Millisecond, "lease.renew is %s, 50ms or more is allowed", l.Renew)
	v.Check(l.Margin >= 50*time.Millisecond, "lease.margin is %s, 50ms or more is allowed", l.Margin)
	v.Check(l.Duration <= time.Hour, "lease.duration is %s, 1h or less is allowed", l.Duration)
	v.Check(3*l.Renew <= l.Duration-l.Margin,
		"lease.renew is %s, three of them must fit into duration-margin = %s", l.Renew, l.Duration-l.Margin)
}

// checkNamePart checks that name can be a component of host@backend#pool.
func checkNamePart(v *config.Problems, key, name string) {
	v.Check(name != "" && len(name) <= 255 && !strings.ContainsAny(name, "@#/ \t\r\n\x00"),
		"%s is %q, 1 to 255 bytes without spaces, @, # and / are needed", key, name)
}

// Size is a number of bytes. In TOML it is an integer or a string with a unit: k, M, G and T are
// powers of 1000; Ki, Mi, Gi and Ti are powers of 1024. A final B is optional.
type Size int64

// UnmarshalTOML reads an integer or a string.
func (s *Size) UnmarshalTOML(value any) error {
	switch value := value.(type) {
	case int64:
		*s = Size(value)
		return nil
	case string:
		n, err := ParseSize(value)
		*s = n
		return err
	}
	return fmt.Errorf("size %v is neither a number nor a string", value)
}

// ParseSize parses a size such as "4096", "100GiB" or "1.5T".
func ParseSize(text string) (Size, error) {
	rest := strings.TrimSuffix(strings.TrimSpace(text), "B")
	base := 1000.0
	if cut, ok := strings.CutSuffix(rest, "i"); ok {
		rest, base = cut, 1024
	}
	factor := 1.0
	for i, unit := range []string{"kK", "M", "G", "T"} {
		if rest != "" && strings.ContainsRune(unit, rune(rest[len(rest)-1])) {
			rest = rest[:len(rest)-1]
			for range i + 1 {
				factor *= base
			}
			break
		}
	}
	n, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
	if err != nil || !(n >= 0) || n*factor >= 1<<62 || base == 1024 && factor == 1 {
		return 0, fmt.Errorf("size %q: want bytes with an optional unit, as in 100GiB", text)
	}
	return Size(n * factor), nil
}

// Network is an IP prefix in its canonical form, such as 10.1.0.0/16.
type Network netip.Prefix

// UnmarshalText parses a prefix. It rejects nonzero host bits, as in 10.1.2.3/16, because they suggest
// a typing error.
func (n *Network) UnmarshalText(text []byte) error {
	p, err := netip.ParsePrefix(string(text))
	if err != nil {
		return fmt.Errorf("network %q: want a prefix such as 10.1.0.0/16", text)
	}
	if p != p.Masked() {
		return fmt.Errorf("network %q has host bits: write %s", text, p.Masked())
	}
	*n = Network(p)
	return nil
}

func (s StreamConfig) validate(v *config.Problems) {
	v.Check(s.StallTimeout >= time.Second, "stream.stall_timeout is %s, 1s or more is allowed", s.StallTimeout)
	v.Check(s.ReceiveTimeout >= time.Minute, "stream.receive_timeout is %s, 1m or more is allowed", s.ReceiveTimeout)
	v.Check(s.RateLimit >= 0, "stream.rate_limit must not be negative")
	v.Check(s.MaxStreams >= 1 && s.MaxStreams <= 4096, "stream.max_streams is %d, 1 to 4096 are allowed", s.MaxStreams)
	if s.PlainListen == "" {
		v.Check(s.PlainAdvertise == "", "stream.plain_advertise needs stream.plain_listen")
		return
	}
	v.Listens("stream.plain_listen", s.PlainListen)
	at, err := netip.ParseAddrPort(s.PlainAdvertise)
	v.Check(err == nil && !at.Addr().IsUnspecified(), "stream.plain_advertise is %q, want IP:port that others can reach", s.PlainAdvertise)
	v.Check(len(s.PlainNetworks) > 0, "stream.plain_listen needs stream.plain_networks: the networks that are trusted")
}

func (s StreamConfig) Networks() []netip.Prefix {
	list := make([]netip.Prefix, len(s.PlainNetworks))
	for i, n := range s.PlainNetworks {
		list[i] = netip.Prefix(n)
	}
	return list
}

// Load reads an agent.toml, applies Defaults and validates the result. The error lists every
// problem, and gives the line numbers of unknown keys.
func Load(path string) (Config, error) { return config.Load[Config](path) }

// maxTags limits the interface tags of a host, so that they fit into one capability value.
const maxTags = 30

func (c Config) validateInterfaces(v *config.Problems) {
	var tags []string
	for i, link := range c.Interfaces {
		key := fmt.Sprintf("interface[%d].", i)
		v.Check(link.Name != "" && len(link.Name) < 128, "%sname is %q, one that `ip link` shows is needed", key, link.Name)
		v.Check(len(link.Tags) > 0, "%stags: at least one is needed, such as the name of an address pool", key)
		for _, tag := range link.Tags {
			v.Check(config.IsTag(tag), "%stags: %q must have %s", key, tag, config.TagRule)
			v.Check(!slices.Contains(tags, tag), "%stags: %q is given twice", key, tag)
			tags = append(tags, tag)
		}
	}
	v.Check(len(tags) <= maxTags, "interface: there are %d tags, %d are allowed", len(tags), maxTags)
	v.Check(len(c.Interfaces) == 0 || c.Export.Server != ExportNone, "interface: addresses need an NFS server: set export.server")
	v.Check(len(c.Interfaces) == 0 || c.Lease.Duration-2*c.Lease.Renew >= 2*time.Second,
		"interface: addresses expire in whole seconds: lease.duration must be 2s longer than twice lease.renew")
}
