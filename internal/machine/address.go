package machine

import "net"

// SameAddress reports whether two host:port addresses have the same host. Loopback addresses never
// match, because they do not identify a machine.
func SameAddress(a, b string) bool {
	x, _, _ := net.SplitHostPort(a)
	y, _, _ := net.SplitHostPort(b)
	return x == y && x != "" && x != "localhost" && !net.ParseIP(x).IsLoopback()
}
