// Package dial opens the network connections of nodes and agents, so that a program can give them another network.
package dial

import (
	"context"
	"net"
	"time"
)

// Func opens a connection, like net.Dialer.DialContext. A nil Func uses the network of the system.
type Func func(ctx context.Context, network, address string) (net.Conn, error)

// Within opens a connection, and gives up after timeout.
func (f Func) Within(ctx context.Context, timeout time.Duration, network, address string) (net.Conn, error) {
	if f == nil {
		return (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return f(ctx, network, address)
}
