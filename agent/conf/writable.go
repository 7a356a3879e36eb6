package conf

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"

	"tarn/internal/config"
)

// EngineGlusterFS is the only value of writable.engine.
const EngineGlusterFS = "glusterfs"

// WritableConfig enables shares of replication_type writable, which is experimental.
type WritableConfig struct {
	// Engine mirrors the writes: "glusterfs". Default: none, so that the host takes no such shares.
	Engine string `toml:"engine"`
	// Listen is the IP address of the replicas' NFS servers. Default 0.0.0.0.
	Listen string `toml:"listen"`
	// Ports is the range of their ports, one for each replica. Default 20490-20999.
	Ports string `toml:"ports"`
}

func (w WritableConfig) defaults() WritableConfig {
	w.Listen, w.Ports = cmp.Or(w.Listen, "0.0.0.0"), cmp.Or(w.Ports, "20490-20999")
	return w
}

func (w WritableConfig) validate(v *config.Problems) {
	v.Check(w.Engine == "" || w.Engine == EngineGlusterFS, "writable.engine is %q; the only engine is %q", w.Engine, EngineGlusterFS)
	_, err := netip.ParseAddr(w.Listen)
	v.Check(err == nil, "writable.listen is %q, an IP address without a port is needed", w.Listen)
	_, _, ok := w.PortRange()
	v.Check(ok, "writable.ports is %q, a range such as \"20490-20999\" is needed", w.Ports)
}

// PortRange parses Ports. A single port is a range, too.
func (w WritableConfig) PortRange() (first, last uint16, ok bool) {
	from, to, _ := strings.Cut(w.Ports, "-")
	a, errFirst := strconv.ParseUint(strings.TrimSpace(from), 10, 16)
	b, errLast := strconv.ParseUint(strings.TrimSpace(cmp.Or(to, from)), 10, 16)
	return uint16(a), uint16(b), errFirst == nil && errLast == nil && 0 < a && a <= b
}
