package fabric

import (
	"fmt"
	"net/netip"
	"sync"
)

// Services is the range of service addresses, which any host may hold. A packet from Home to such an
// address is delivered to all hosts.
var Services = netip.MustParsePrefix("192.0.2.0/24")

// ProbePort is closed, so that each host that has an address refuses a connection there.
const ProbePort = 9

const source = 12

// services records which hosts answer for service addresses.
type services struct {
	mu      sync.Mutex
	last    map[netip.Addr]string
	refused map[string]string // the host that refused each connection attempt
	twice   []error
}

func isService(packet []byte, at int) bool {
	return len(packet) >= 2*headerLength && packet[0] == 0x45 && packet[protocol] == tcp && Services.Contains(netip.AddrFrom4([4]byte(packet[at:])))
}

func (f *Fabric) flood(from *host, packet []byte) {
	for _, to := range f.hosts {
		if to != from {
			f.pass(from, to, packet)
		}
	}
}

func (s *services) note(host string, packet []byte) {
	if !isService(packet, source) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	address, segment := netip.AddrFrom4([4]byte(packet[source:])), packet[headerLength:]
	if s.last[address] = host; segment[0] != 0 || segment[1] != ProbePort {
		return
	}
	attempt := address.String() + string(segment[:12]) // ports and sequence numbers
	if other, ok := s.refused[attempt]; ok && other != host {
		s.twice = append(s.twice, fmt.Errorf("%s and %s both answer for %s", other, host, address))
	}
	s.refused[attempt] = host
}

// Holder returns the host that most recently sent a packet from a service address.
func (f *Fabric) Holder(address netip.Addr) string {
	f.services.mu.Lock()
	defer f.services.mu.Unlock()
	return f.services.last[address]
}

// Probes returns how many attempts on ProbePort were answered since the last call, and an error
// for each that two hosts answered.
func (f *Fabric) Probes() (answered int, twice []error) {
	s := &f.services
	s.mu.Lock()
	defer s.mu.Unlock()
	answered, twice, s.refused, s.twice = len(s.refused), s.twice, map[string]string{}, nil
	return answered, twice
}
