package conf

import (
	"net"
	"net/netip"
)

// Values of export.server.
const (
	ExportNone     = "none"
	ExportEmbedded = "embedded"
	ExportKernel   = "kernel"
	ExportGanesha  = "ganesha"
)

// NFSPort is the standard NFS port, which is probed unless export.listen is set.
const NFSPort = "2049"

// NFSAddress returns the host:port at which clients reach the host's NFS server. It is "" without a server, and for a
// Ganesha that the agent does not run, whose port is unknown.
func (c Config) NFSAddress() string {
	listen, err := netip.ParseAddrPort(c.Export.Listen)
	switch {
	case c.Export.Server == ExportKernel:
		return net.JoinHostPort(c.ExportHost, NFSPort)
	case c.Export.Server == ExportNone || err != nil:
		return ""
	case listen.Addr().IsUnspecified():
		_, port, _ := net.SplitHostPort(c.Export.Listen)
		return net.JoinHostPort(c.ExportHost, port)
	}
	return c.Export.Listen
}

// ReplicationHost returns the name or address at which other agents reach this one.
func (c Config) ReplicationHost() string {
	host, _, _ := net.SplitHostPort(c.Advertise) // Validate reports a wrong one
	return host
}

// HasTwoAddresses reports whether clients reach the host at another address than other agents do.
func (c Config) HasTwoAddresses() bool {
	return !c.Offsite.Enabled && c.ExportHost != "" && c.ExportHost != c.ReplicationHost()
}
