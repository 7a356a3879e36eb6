package consensus

import (
	"errors"
	"net"
	"os"
	"testing"

	"tarn/internal/testenv"

	"github.com/hashicorp/raft"
)

// copyOf stops a member, and returns one with the same files that has not started.
func (c *cluster) copyOf(m *member) *member {
	c.t.Helper()
	clone := &member{t: c.t, dir: c.t.TempDir(), addr: testenv.FreeAddress(c.t)}
	if err := errors.Join(m.stop(), os.CopyFS(clone.dir, os.DirFS(m.dir))); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = clone.stop() })
	return clone
}

func (c *cluster) listedAt(id string) string {
	servers, _ := c.leader().node.Servers()
	s, _ := find(servers, id)
	return s.Addr
}

func settled(t *testing.T) *cluster {
	c := three(t)
	c.write("a")
	c.agree()
	return c
}

func TestNoServerFollowsTheCloneOfARunningOne(t *testing.T) {
	c := settled(t)
	for _, original := range c.members {
		for _, asked := range c.members {
			id := original.node.ID()
			req := JoinRequest{Server: Server{ID: id, Addr: "127.0.0.1:1"}}
			if _, err := asked.node.HandleJoin(t.Context(), req); !errors.Is(err, ErrConflict) {
				t.Errorf("the clone's request to join: %v", err)
			}
			req.StillMember = true
			_, _ = asked.node.HandleJoin(t.Context(), req) // only its effect counts
			if to := asked.node.trans.moves.address(raft.ServerID(id), raft.ServerAddress(original.addr)); string(to) != original.addr || c.listedAt(id) != original.addr {
				t.Errorf("the server at %s is reached at %s, and listed at %s", original.addr, to, c.listedAt(id))
			}
		}
	}
}

func TestSlowServerKeepsItsAddress(t *testing.T) {
	c := settled(t)
	c.slow.Store(true)
	req := JoinRequest{Server: Server{ID: c.followers()[0].node.ID(), Addr: "127.0.0.1:1"}}
	if _, err := c.leader().node.HandleJoin(t.Context(), req); !errors.Is(err, ErrConflict) {
		t.Errorf("the clone's request to join: %v", err)
	}
}

func TestCloneStaysOutWhenItsOriginalStops(t *testing.T) {
	c := settled(t)
	original := c.followers()[0]
	clone := c.copyOf(original)
	c.start(original)
	c.start(clone)
	eventually(t, "the clone knows its original", func() bool { return clone.node.Original() == original.addr })
	if err := original.stop(); err != nil {
		t.Fatal(err)
	}
	leader, trans := c.leader(), clone.node.trans
	id, at := raft.ServerID(leader.node.ID()), raft.ServerAddress(leader.addr)
	_, joining := clone.node.ask(t.Context(), leader.addr, JoinRequest{Server: clone.node.self()})
	for what, err := range map[string]error{
		"join":     joining,
		"vote":     trans.RequestVote(id, at, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}),
		"pre-vote": trans.RequestPreVote(id, at, &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{}),
		"append":   trans.AppendEntries(id, at, &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}),
	} {
		if !errors.Is(err, ErrConflict) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if got := c.listedAt(original.node.ID()); got != original.addr || original.node.Original() != "" {
		t.Errorf("the original at %s is listed at %s, and takes itself for a clone of %q", original.addr, got, original.node.Original())
	}
}

// claiming is a stream that advertises an address of another machine.
type claiming struct {
	raft.StreamLayer
	addr string
}

func (s claiming) Addr() net.Addr { return streamAddr(s.addr) }

// The clone has its original's configuration, too, and wins the election before the original is back.
func TestCloneThatLeadsGivesWay(t *testing.T) {
	c := &cluster{t: t}
	original := c.add(func(cfg *Config) { cfg.BootstrapExpect = 1 })
	c.write("a")
	other := c.add(func(cfg *Config) { cfg.Join = []string{original.addr} })
	eventually(t, "two votes", func() bool { servers, _ := other.node.Servers(); return voters(servers) == 2 })
	clone := c.copyOf(original)
	clone.config = func(cfg *Config) { cfg.Stream = claiming{cfg.Stream, original.addr} }
	if err := other.stop(); err != nil {
		t.Fatal(err)
	}
	c.start(other)
	c.start(clone)
	eventually(t, "the clone leads", clone.node.IsLeader)
	c.start(original)
	eventually(t, "the others have a leader", func() bool { return !clone.node.IsLeader() && (original.node.IsLeader() || other.node.IsLeader()) })
	if got := clone.node.Original(); got != original.addr {
		t.Errorf("the clone's original is %q", got)
	}
}

func TestServerMovesWhileItsFormerAddressAnswers(t *testing.T) {
	for name, holder := range map[string]func(c *cluster, moved *member) *member{
		"a second network of its machine": func(_ *cluster, moved *member) *member { return moved },
		"another server":                  func(c *cluster, _ *member) *member { return c.leader() },
	} {
		t.Run(name, func(t *testing.T) {
			c := settled(t)
			moved := c.followers()[0]
			if err := moved.stop(); err != nil {
				t.Fatal(err)
			}
			there := holder(c, moved)
			c.mu.Lock()
			there.alsoAt, moved.addr = moved.addr, testenv.FreeAddress(t)
			c.mu.Unlock()
			c.start(moved)
			eventually(t, "the new address is known", func() bool { return c.listedAt(moved.node.ID()) == moved.addr })
			c.write("b")
			c.agree()
		})
	}
}

func TestLeaderTakesItsAddressBack(t *testing.T) {
	c := settled(t)
	leader := c.leader()
	eventually(t, "a clone has the place", func() bool { return leader.node.admit(t.Context(), leader.node.ID(), "127.0.0.1:1", true) == nil })
	eventually(t, "the address is back", func() bool { return c.listedAt(leader.node.ID()) == leader.addr })
}
