package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// wires is a network in memory, so that time can be simulated.
type wires struct {
	mu    sync.Mutex
	ports map[string]*port
}

// port is a server's stream layer on wires.
type port struct {
	wires   *wires
	address string
	conns   chan net.Conn
	closed  chan struct{}
	node    *Node
	stop    func()
	shut    atomic.Bool
}

func (p *port) Addr() net.Addr { return streamAddr(p.address) }

func (p *port) Close() error {
	if !p.shut.Swap(true) {
		close(p.closed)
	}
	return nil
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		go func() {
			<-p.closed
			_ = conn.Close()
		}()
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	to := p.wires.at(string(address))
	here, there := net.Pipe()
	select {
	case to.conns <- there:
		return here, nil
	case <-to.closed:
		return nil, errors.New("refused")
	}
}

func (w *wires) at(address string) *port {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ports[address]
}

// Join implements Peers.
func (w *wires) Join(ctx context.Context, address string, req JoinRequest) (JoinAnswer, error) {
	return w.at(address).node.HandleJoin(ctx, req)
}

// Identify implements Peers.
func (w *wires) Identify(_ context.Context, address string) (Runner, error) {
	node := w.at(address).node
	return Runner{node.ID(), node.Instance()}, nil
}

// start runs one of three servers.
func (w *wires) start(t *testing.T, address, dir string) {
	p := &port{wires: w, address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
	id, err := ServerID(dir)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{ID: id, Dir: dir, Stream: p, FSM: &listFSM{}, Peers: w, BootstrapExpect: 3,
		Timeouts: Timeouts{Heartbeat: time.Second}, Logger: slog.New(slog.DiscardHandler)}
	if address != "s0:1" {
		cfg.Join = []string{"s0:1"}
	}
	if p.node, err = Open(cfg); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	p.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(p.stop)
	w.mu.Lock()
	w.ports[address] = p
	w.mu.Unlock()
	running.Go(func() { _ = p.node.Run(ctx) })
}

func (w *wires) leader(t *testing.T) (found *port) {
	eventually(t, "a leader", func() bool {
		for i := range 3 {
			if p := w.at(fmt.Sprintf("s%d:1", i)); p.node.IsLeader() {
				found = p
			}
		}
		return found != nil
	})
	return found
}

// Leases are not renewed without a leader. raft alone takes 2 timeouts in the median, and up to 3.
func TestDeadLeaderIsFollowedAfterOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, dirs := &wires{ports: map[string]*port{}}, map[string]string{}
		for i := range 3 {
			address := fmt.Sprintf("s%d:1", i)
			dirs[address] = t.TempDir()
			w.start(t, address, dirs[address])
		}
		var took []time.Duration
		for range 20 {
			<-time.After(3 * time.Second)
			dead := w.leader(t)
			dead.stop()
			begun := time.Now()
			w.leader(t)
			took = append(took, time.Since(begun))
			w.start(t, dead.address, dirs[dead.address])
		}
		if longest := slices.Max(took); longest > 1200*time.Millisecond {
			t.Errorf("with a heartbeat timeout of 1s there was no leader for %s: %v", longest, took)
		}
	})
}
