package api

import (
	"sync"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// connections forwards the list of clients of each service address from the owner's host to the hosts
// of the secondaries. The lists are only hints, and are kept in memory. The zero value is ready to
// use.
type connections struct {
	mu     sync.Mutex
	byHost map[string]map[string]*tarnv1.Connections // by host id, then share id
	lists  map[string]int                            // the number of hosts that have reported a list, by share id
}

func (c *connections) exchange(v *raftfsm.View, req *tarnv1.ReportRequest) (out []*tarnv1.Connections) {
	own := map[string]*tarnv1.Connections{}
	for _, of := range req.GetConnections() {
		own[of.GetShareId()] = of
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byHost == nil {
		if len(own) == 0 {
			return nil
		}
		c.byHost, c.lists = map[string]map[string]*tarnv1.Connections{}, map[string]int{}
	}
	for id := range own {
		c.lists[id]++
	}
	for id := range c.byHost[req.GetHostId()] {
		if c.lists[id]--; c.lists[id] == 0 {
			delete(c.lists, id)
		}
	}
	c.byHost[req.GetHostId()] = own
	for r := range v.ReplicasOnHost(req.GetHostId()) {
		if c.lists[r.GetShareId()] == 0 {
			continue
		}
		share, _ := v.Share(r.GetShareId())
		owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
		if of := c.byHost[owner.GetHostId()][share.GetId()]; of != nil && owner != r {
			out = append(out, of)
		}
	}
	return out
}
