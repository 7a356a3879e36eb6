package gossip

import (
	"fmt"
	"log"
	"net"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"
)

// bindAttempts limits the retries with port 0. The kernel picks a port that is free for TCP, but it
// may be in use for UDP.
const bindAttempts = 10

// limitedTransport wraps memberlist's transport with admission control for incoming connections.
// memberlist gives each connection a deadline, but starts a goroutine for each without any limit.
type limitedTransport struct {
	*memberlist.NetTransport
	admit   func(net.Conn) (net.Conn, bool)
	streams chan net.Conn
	ended   chan struct{}
	end     sync.Once
}

// listen opens the TCP and UDP ports of mc. If the kernel picks the port, it stores that in mc.
func listen(mc *memberlist.Config, admit func(net.Conn) (net.Conn, bool), logger *log.Logger) (*limitedTransport, error) {
	conf := &memberlist.NetTransportConfig{BindAddrs: []string{mc.BindAddr}, BindPort: mc.BindPort, Logger: logger}
	transport, err := memberlist.NewNetTransport(conf)
	for i := 1; err != nil && i < bindAttempts && mc.BindPort == 0 && strings.Contains(err.Error(), "address already in use"); i++ {
		transport, err = memberlist.NewNetTransport(conf)
	}
	if err != nil {
		return nil, fmt.Errorf("open gossip port: %w", err)
	}
	if mc.BindPort == 0 {
		mc.BindPort = transport.GetAutoBindPort()
		mc.AdvertisePort = mc.BindPort
	}
	t := &limitedTransport{NetTransport: transport, admit: admit, streams: make(chan net.Conn), ended: make(chan struct{})}
	go t.pump()
	return t, nil
}

// pump forwards admitted connections to memberlist and closes the others unread, until Shutdown.
func (t *limitedTransport) pump() {
	for {
		select {
		case <-t.ended:
			return
		case conn := <-t.NetTransport.StreamCh():
			admitted, ok := t.admit(conn)
			if !ok {
				_ = conn.Close() // a close error is of no use here
				continue
			}
			select {
			case t.streams <- admitted:
			case <-t.ended:
				_ = admitted.Close() // memberlist has stopped reading
			}
		}
	}
}

// StreamCh implements memberlist.Transport.
func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport. It stops pump last, so that connections accepted until
// then are still forwarded; memberlist stops reading only afterwards.
func (t *limitedTransport) Shutdown() error {
	err := t.NetTransport.Shutdown()
	t.end.Do(func() { close(t.ended) })
	return err
}
