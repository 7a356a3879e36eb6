package agent

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"tarn/agent/export"
	"tarn/internal/dial"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// A port counts as closed after portTries failures in a row.
const (
	portEvery   = 15 * time.Second
	portTimeout = 3 * time.Second
	portTries   = 3
)

// nfsPorts tries the NFS ports of the hosts that could take this host's shares over. A firewall there would otherwise
// show only at the failover.
type nfsPorts struct {
	dial        dial.Func
	assignments func() []*tarnv1.Assignment
	found       atomic.Pointer[[]string]
}

// closed returns ReportRequest.closed_nfs_addresses.
func (p *nfsPorts) closed() []string {
	if found := p.found.Load(); found != nil {
		return *found
	}
	return nil
}

func (p *nfsPorts) run(ctx context.Context) error {
	var failures map[string]int
	for range loop.Ticks(ctx, portEvery) {
		before, closed := failures, []string(nil)
		failures = map[string]int{}
		clients := clientsByAddress(p.assignments())
		for _, address := range slices.Sorted(maps.Keys(clients)) {
			if p.refusesClient(ctx, address, clients[address]) {
				failures[address] = before[address] + 1
			}
			if failures[address] >= portTries {
				closed = append(closed, address)
			}
		}
		p.found.Store(&closed)
	}
	return nil
}

// clientsByAddress returns, for the NFS address of each copy, the clients that would use it after a failover.
func clientsByAddress(all []*tarnv1.Assignment) map[string][]netip.Prefix {
	clients := map[string][]netip.Prefix{}
	for _, as := range all {
		for _, peer := range as.GetPeers() {
			for _, rule := range as.GetExports().GetRules() {
				if prefix, err := export.ParsePrefix(rule.GetAccessTo()); err == nil && peer.GetNfsAddress() != "" {
					clients[peer.GetNfsAddress()] = append(clients[peer.GetNfsAddress()], prefix)
				}
			}
		}
	}
	return clients
}

// refusesClient reports whether this host is among the clients, and cannot connect. A firewall may rightly refuse any other.
// A loopback address would be this host's own.
func (p *nfsPorts) refusesClient(ctx context.Context, address string, clients []netip.Prefix) bool {
	route, err := p.dial.Within(ctx, portTimeout, "udp", address) // it sends no packet
	if err != nil {
		return false
	}
	own, _ := netip.ParseAddrPort(route.LocalAddr().String())
	_ = route.Close()
	if own.Addr().IsLoopback() || !slices.ContainsFunc(clients, func(c netip.Prefix) bool { return c.Contains(own.Addr().Unmap()) }) {
		return false
	}
	conn, err := p.dial.Within(ctx, portTimeout, "tcp", address)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err != nil
}
