package machine

import (
	"net"
	"slices"
)

// ClientAddressCapability is the capability under which an agent registers its export_host, if it replicates at
// another address.
const ClientAddressCapability = "client_address"

// Host is the record of a storage host.
type Host interface {
	GetAddress() string
	GetCapabilities() map[string]string
}

// Addresses returns the names or IP addresses of a host's machine: the one for replication, and the one for clients
// if that differs. An off-site host has none.
func Addresses(h Host) []string {
	replication, _, _ := net.SplitHostPort(h.GetAddress())
	return slices.DeleteFunc([]string{replication, h.GetCapabilities()[ClientAddressCapability]}, func(at string) bool { return at == "" })
}

// Has reports whether the address host:port is on the machine of h. Loopback addresses never
// match, because they do not identify a machine.
func Has(h Host, address string) bool {
	at, _, _ := net.SplitHostPort(address)
	return slices.Contains(Addresses(h), at) && at != "localhost" && !net.ParseIP(at).IsLoopback()
}
