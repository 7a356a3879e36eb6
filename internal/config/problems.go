package config

import (
	"fmt"
	"net"
	"regexp"
	"time"
)

// Problems collects the rules that a configuration breaks.
type Problems struct{ All []error }

// Check adds a problem unless ok.
func (p *Problems) Check(ok bool, format string, args ...any) {
	if !ok {
		p.All = append(p.All, fmt.Errorf(format, args...))
	}
}

// AtLeast adds a problem if d is less than least.
func (p *Problems) AtLeast(key string, d, least time.Duration) {
	p.Check(d >= least, "%s is %s, %s or more is allowed", key, d, least)
}

// Listens adds a problem unless addr is host:port. The host may be empty.
func (p *Problems) Listens(key, addr string) {
	_, _, err := net.SplitHostPort(addr)
	p.Check(err == nil, "%s is %q, want host:port", key, addr)
}

// Reachable adds a problem unless addr is a host:port that other machines can dial: no wildcard host
// and no port 0.
func (p *Problems) Reachable(key, addr string) {
	host, port, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	p.Check(err == nil && host != "" && port != "" && port != "0" && (ip == nil || !ip.IsUnspecified()),
		"%s is %q, want host:port that others can reach", key, addr)
}

var dnsName = regexp.MustCompile(`^([A-Za-z0-9][A-Za-z0-9-]{0,62}\.)*[A-Za-z][A-Za-z0-9-]{0,62}$`)

// DNSNames checks the names for a certificate.
func (p *Problems) DNSNames(key string, names []string) {
	for _, name := range names {
		p.Check(len(name) <= 253 && dnsName.MatchString(name), "%s has %q; give a name such as tarn.example.org, in ASCII and without a port or a final dot", key, name)
	}
}
