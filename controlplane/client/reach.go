package client

import (
	"errors"
	"net"
	"strings"
	"time"

	"connectrpc.com/connect"
)

// UnreachableError reports that no known node accepts connections. Nodes has the address and the dial
// error of each.
type UnreachableError struct{ Nodes []string }

// Error implements error.
func (e *UnreachableError) Error() string {
	return "no control-plane node can be reached: " + strings.Join(e.Nodes, ", ")
}

// recordDial records the dial error of an address, or that a node has accepted a connection.
func (c *call) recordDial(address string, err error) {
	dial, ok := errors.AsType[*net.OpError](err)
	if !ok || dial.Op != "dial" {
		c.reached.Store(true)
		return
	}
	if c.refused == nil {
		c.refused = map[string]string{}
	}
	c.refused[address] = strings.TrimPrefix(dial.Err.Error(), "connect: ")
}

// unreachable returns an UnreachableError if the client has never reached a node, the call has lasted
// for Config.Reach, and dialing has failed for every known address. A cluster that was reached before
// gets more time to come back.
func (c *call) unreachable() error {
	if c.cfg.Reach == 0 || c.reached.Load() || time.Since(c.began) < c.cfg.Reach {
		return nil
	}
	none := &UnreachableError{}
	for _, address := range c.nodes.all() {
		why, refused := c.refused[address]
		if !refused {
			return nil
		}
		none.Nodes = append(none.Nodes, address+" ("+why+")")
	}
	return connect.NewError(connect.CodeUnavailable, none)
}
