package agent

import (
	"sync"

	tarnv1 "tarn/proto/tarn/v1"
)

// connections remembers, by share, the clients last seen at the share's service address, whether on
// this host or on the owner's host. The zero value is ready to use.
type connections struct {
	mu      sync.Mutex
	byShare map[string][]string
}

func (c *connections) note(all ...*tarnv1.Connections) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byShare == nil {
		c.byShare = map[string][]string{}
	}
	for _, of := range all {
		c.byShare[of.GetShareId()] = of.GetClients()
	}
}

func (c *connections) of(shareID string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byShare[shareID]
}

// report returns the clients of the shares whose service address is on this host, and forgets shares
// that are no longer assigned.
func (c *connections) report(assignments []*tarnv1.Assignment) (all []*tarnv1.Connections) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kept := map[string][]string{}
	for _, as := range assignments {
		if clients, ok := c.byShare[as.GetShareId()]; ok {
			if kept[as.GetShareId()] = clients; as.GetExports().GetService() != nil {
				all = append(all, &tarnv1.Connections{ShareId: as.GetShareId(), Clients: clients})
			}
		}
	}
	c.byShare = kept
	return all
}
