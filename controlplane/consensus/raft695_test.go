package consensus

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// bareCluster is three raft servers on TCP and in-memory stores, wired as
// upstream does it or with this package's transport.
type bareCluster struct {
	nodes  []*raft.Raft
	stores []*refusingStore
	peers  []raft.Server
}

func newBareCluster(t *testing.T, wrap func(*raft.NetworkTransport) raft.Transport) *bareCluster {
	t.Helper()
	c := &bareCluster{}
	var transports []*raft.NetworkTransport
	for range 3 {
		nt := newNetworkTransport(listen(t, "127.0.0.1:0"), raftLogger(nil))
		t.Cleanup(func() { _ = nt.Close() })
		transports = append(transports, nt)
		addr := nt.LocalAddr()
		c.peers = append(c.peers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID("id-" + string(addr)), Address: addr})
	}
	for i, nt := range transports {
		store, snaps := &refusingStore{InmemStore: raft.NewInmemStore()}, raft.NewInmemSnapshotStore()
		rc := Config{ID: string(c.peers[i].ID), Timeouts: fast(), Logger: discard()}.withDefaults().raftConfig()
		if err := raft.BootstrapCluster(rc, store, store, snaps, nt, raft.Configuration{Servers: c.peers}); err != nil {
			t.Fatal(err)
		}
		r, err := raft.NewRaft(rc, &listFSM{}, store, store, snaps, wrap(nt))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = r.Shutdown().Error() })
		c.nodes, c.stores = append(c.nodes, r), append(c.stores, store)
	}
	return c
}

// injectHeartbeat plays raft#695 once: a heartbeat of term T+1
// reaches the leader of T, and an Apply follows at once. It tells whether any
// log then holds the entry under T+1, a term that nobody was elected in.
func (c *bareCluster) injectHeartbeat(t *testing.T, client *raft.NetworkTransport) (violated bool) {
	t.Helper()
	leader, self := c.warmLeader(t)
	term := leader.CurrentTerm()
	peer := c.peers[(self+1)%len(c.peers)]
	req := raft.AppendEntriesRequest{
		ProtocolVersion: 3, ID: []byte(peer.ID), Addr: []byte(peer.Address),
		Term: term + 1,
		//lint:ignore SA1019 protocol 3 peers still read it
		Leader: []byte(peer.Address),
	}
	var resp raft.AppendEntriesResponse
	if err := client.AppendEntries(c.peers[self].ID, c.peers[self].Address, &req, &resp); err != nil {
		t.Fatal(err)
	}
	err := leader.Apply([]byte("SPLIT"), time.Second).Error()
	t.Logf("term %d: apply after the heartbeat: %v", term, err)
	return c.holds(t, "SPLIT", term+1)
}

// warmLeader waits for a leader that commits.
func (c *bareCluster) warmLeader(t *testing.T) (leader *raft.Raft, self int) {
	t.Helper()
	eventually(t, "a leader commits", func() bool {
		for i, r := range c.nodes {
			if r.State() == raft.Leader && r.Apply([]byte("warm"), time.Second).Error() == nil {
				leader, self = r, i
				return true
			}
		}
		return false
	})
	return leader, self
}

func (c *bareCluster) holds(t *testing.T, data string, term uint64) bool {
	t.Helper()
	for _, store := range c.stores {
		last, err := store.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		for i := uint64(1); i <= last; i++ {
			var entry raft.Log
			err := store.GetLog(i, &entry)
			if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
				t.Fatal(err)
			}
			if string(entry.Data) == data && entry.Term == term {
				return true
			}
		}
	}
	return false
}

func injector(t *testing.T) *raft.NetworkTransport {
	t.Helper()
	client := newNetworkTransport(listen(t, "127.0.0.1:0"), raftLogger(nil))
	t.Cleanup(func() { _ = client.Close() })
	return client
}

const injections = 10

func TestHeartbeatOfANewerTermCannotForgeEntries(t *testing.T) {
	c := newBareCluster(t, func(nt *raft.NetworkTransport) raft.Transport {
		return transport{NetworkTransport: nt, acks: newAckTable(), rests: newRests(0)}
	})
	client := injector(t)
	for range injections {
		if c.injectHeartbeat(t, client) {
			t.Fatal("an entry was stored under a term that its node never won")
		}
	}
}

// The wrapper is there for raft#695 alone. When this test fails, upstream has
// mended it: check that the test above passes with the plain transport, then
// drop transport.SetHeartbeatHandler and the longer timeouts that it costs.
func TestUpstreamStillNeedsTheWrapper(t *testing.T) {
	client := injector(t)
	for range injections {
		// A fresh cluster each time: the fault leaves logs that disagree for ever.
		c := newBareCluster(t, func(nt *raft.NetworkTransport) raft.Transport { return nt })
		if c.injectHeartbeat(t, client) {
			return // once is enough
		}
	}
	t.Fatalf("raft#695 did not show in %d rounds", injections)
}
