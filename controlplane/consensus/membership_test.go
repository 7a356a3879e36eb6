package consensus

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/internal/testenv"
)

func TestJoinedServerGetsAVote(t *testing.T) {
	c := three(t)
	c.write("a")
	// It knows a follower only, which names the leader.
	late := c.add(func(cfg *Config) { cfg.Join = []string{c.followers()[0].addr} })
	eventually(t, "the fourth is a voter", func() bool {
		servers, err := c.leader().node.Servers()
		me, ok := find(servers, late.node.ID())
		return err == nil && ok && me.Voter
	})
	c.write("b")
	c.agree()
}

func TestServerThatIsTooOldGetsNoVote(t *testing.T) {
	var upgraded atomic.Bool
	var refusals atomic.Int32
	c := &cluster{t: t}
	first := c.add(func(cfg *Config) {
		cfg.BootstrapExpect = 1
		cfg.MayVote = func(context.Context, Server) error {
			if upgraded.Load() {
				return nil
			}
			refusals.Add(1)
			return ErrTooOld
		}
	})
	leader := c.leader().node
	late := c.add(func(cfg *Config) { cfg.Join = []string{first.addr} })
	votes := func() bool {
		servers, _ := leader.Servers()
		return voters(servers) == 2
	}
	eventually(t, "two decisions about the vote", func() bool { return refusals.Load() >= 2 || votes() })
	if votes() {
		t.Fatal("it has a vote")
	}
	if err := leader.AddServer(t.Context(), late.node.ID(), late.addr); !errors.Is(err, ErrTooOld) {
		t.Errorf("added by another: %v", err)
	}
	upgraded.Store(true)
	eventually(t, "its vote after the upgrade", votes)
}

func TestAddServerKeepsAddressesApart(t *testing.T) {
	c := three(t)
	leader, other := c.leader(), c.followers()[0]
	if err := leader.node.AddServer(t.Context(), "new", other.addr); !errors.Is(err, ErrConflict) {
		t.Fatalf("taken address: %v", err)
	}
	if err := leader.node.AddServer(t.Context(), other.node.ID(), other.addr); err != nil {
		t.Fatalf("repeated: %v", err)
	}
	if err := leader.node.AddServer(t.Context(), other.node.ID(), "127.0.0.1:1"); !errors.Is(err, ErrConflict) {
		t.Fatalf("another address for a member, said by somebody else: %v", err)
	}
	var not *NotLeaderError
	if err := other.node.AddServer(t.Context(), "new", "127.0.0.1:1"); !errors.As(err, &not) {
		t.Fatalf("on a follower: %v", err)
	}
}

func TestRemovedFollowerEndsForGood(t *testing.T) {
	c := three(t)
	c.write("a")
	c.agree()
	gone := c.followers()[0]
	if err := c.leader().node.RemoveServer(t.Context(), gone.node.ID()); err != nil {
		t.Fatal(err)
	}
	if err := gone.ended(); !errors.Is(err, ErrRemoved) {
		t.Fatalf("removed server's Run gave %v", err)
	}
	gone.cancel = nil
	if err := checkDir(gone.dir, gone.node.ID()); !errors.Is(err, ErrRemoved) {
		t.Fatalf("restart of a removed server: %v", err)
	}
	c.write("b")
}

// TestRemovedWhileAwayEndsForGood: nobody tells a server that was down at its
// removal; it finds out by asking.
func TestRemovedWhileAwayEndsForGood(t *testing.T) {
	t.Run("same address", func(t *testing.T) { removedWhileAway(t, false) })
	// It does not find itself in its own log then, as when the entry of its removal has reached it.
	t.Run("new address", func(t *testing.T) { removedWhileAway(t, true) })
}

func removedWhileAway(t *testing.T, moves bool) {
	c := three(t)
	c.write("a")
	c.agree()
	gone := c.followers()[0]
	awaitMark(t, gone)
	if err := gone.stop(); err != nil {
		t.Fatal(err)
	}
	if err := c.leader().node.RemoveServer(t.Context(), gone.node.ID()); err != nil {
		t.Fatal(err)
	}
	if moves {
		gone.addr = testenv.FreeAddress(t)
	}
	c.start(gone)
	if err := gone.ended(); !errors.Is(err, ErrRemoved) {
		t.Fatalf("Run gave %v", err)
	}
	gone.cancel = nil
	if err := checkDir(gone.dir, gone.node.ID()); !errors.Is(err, ErrRemoved) {
		t.Fatalf("restart of a removed server: %v", err)
	}
	c.write("b")
}

// deafToQuestions is a network that comes up only between the question about a removal and the join.
type deafToQuestions struct{ Peers }

func (p deafToQuestions) Join(ctx context.Context, addr string, req JoinRequest) (JoinAnswer, error) {
	if req.StillMember {
		return JoinAnswer{}, ErrNoAnswer
	}
	return p.Peers.Join(ctx, addr, req)
}

func TestLeaderRefusesTheJoinOfARemovedServer(t *testing.T) {
	c := three(t)
	c.write("a")
	c.agree()
	gone := c.followers()[0]
	awaitMark(t, gone)
	if err := errors.Join(gone.stop(), c.leader().node.RemoveServer(t.Context(), gone.node.ID())); err != nil {
		t.Fatal(err)
	}
	gone.addr, gone.config = testenv.FreeAddress(t), func(cfg *Config) { cfg.Peers = deafToQuestions{c} }
	c.start(gone)
	if err := gone.ended(); !errors.Is(err, ErrRemoved) {
		t.Fatalf("it has ended with %v", err)
	}
	gone.cancel = nil
}

func awaitMark(t *testing.T, m *member) {
	t.Helper()
	eventually(t, "the membership is noted", func() bool { return exists(filepath.Join(m.dir, memberFile)) })
}

// TestNeverCommittedServerJoinsAgain: a server that was told of its addition by a
// leader who could not commit it has not been removed.
func TestNeverCommittedServerJoinsAgain(t *testing.T) {
	c := three(t)
	c.write("a")
	c.agree()
	leader, others := c.leader(), c.followers()
	for _, m := range others {
		m.stream.cut(true)
	}
	late := c.add(func(cfg *Config) { cfg.Join = []string{leader.addr} })
	eventually(t, "the newcomer is told, or the leader gave up before", func() bool {
		servers, err := late.node.Servers()
		_, told := find(servers, late.node.ID())
		return err == nil && told || !leader.node.IsLeader()
	})
	if err := leader.stop(); err != nil {
		t.Fatal(err)
	}
	late.node.found.learn(others[0].node.self())
	for _, m := range others {
		m.stream.cut(false)
	}
	eventually(t, "the newcomer is a voter", func() bool {
		servers, err := c.leader().node.Servers()
		me, ok := find(servers, late.node.ID())
		return err == nil && ok && me.Voter
	})
}

func TestLonelyMemberAsksAndGoesOn(t *testing.T) {
	c := three(t)
	c.write("a")
	lonely := c.followers()[0]
	awaitMark(t, lonely)
	lonely.stream.cut(true)
	eventually(t, "it hears that it is a member", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.assured[lonely.node.ID()]
	})
	lonely.stream.cut(false)
	c.write("b")
	c.agree()
}

func TestOnlyTheLeaderSaysWhoIsAMember(t *testing.T) {
	c := three(t)
	c.write("a")
	eventually(t, "the followers have the log", func() bool { // a write needs only one of them
		return !slices.ContainsFunc(c.followers(), func(m *member) bool { return m.node.raft.Load().LastIndex() == 0 })
	})
	for id, want := range map[string]JoinStatus{c.followers()[0].node.ID(): JoinDone, "stranger": JoinRemoved} {
		req := JoinRequest{Server: Server{ID: id, Addr: "127.0.0.1:1"}, StillMember: true}
		if answer, err := c.leader().node.HandleJoin(t.Context(), req); err != nil || answer.Status != want {
			t.Errorf("leader says %v of %s: %v", answer.Status, id, err)
		}
		if answer, err := c.followers()[0].node.HandleJoin(t.Context(), req); err != nil || answer.Status != JoinElsewhere {
			t.Errorf("follower says %v of %s: %v", answer.Status, id, err)
		}
	}
	if servers, err := c.leader().node.Servers(); err != nil || len(servers) != 3 {
		t.Errorf("asking changed the membership: %v, %v", servers, err)
	}
}

// heardByLeader waits until every follower has answered. A write needs only one of two, and a
// removal is refused while the other one is not known to be there.
func (c *cluster) heardByLeader() {
	c.t.Helper()
	eventually(c.t, "the leader could do without any one server", func() bool {
		n := c.leader().node
		servers, err := n.Servers()
		return err == nil && !slices.ContainsFunc(servers, func(s Server) bool {
			return n.checkQuorumWithout(servers, s.ID, n.raft.Load().CurrentTerm()) != nil
		})
	})
}

func TestRemovedLeaderEndsForGood(t *testing.T) {
	c := three(t)
	c.write("a")
	gone := c.leader()
	c.heardByLeader()
	if err := gone.node.RemoveServer(t.Context(), gone.node.ID()); err != nil && !errors.Is(err, ErrUnknownOutcome) {
		t.Fatal(err)
	}
	if err := gone.ended(); !errors.Is(err, ErrRemoved) {
		t.Fatalf("removed leader's Run gave %v", err)
	}
	gone.cancel = nil
	c.write("b")
}

func TestLastVoterStays(t *testing.T) {
	c := &cluster{t: t}
	m := c.add(func(cfg *Config) { cfg.BootstrapExpect = 1 })
	c.leader()
	if err := m.node.RemoveServer(t.Context(), m.node.ID()); !errors.Is(err, ErrConflict) {
		t.Fatalf("last voter: %v", err)
	}
	if err := m.node.RemoveServer(t.Context(), "nobody"); !errors.Is(err, ErrConflict) {
		t.Fatalf("unknown: %v", err)
	}
}

func TestMovedServerTellsItsNewAddress(t *testing.T) {
	c := three(t)
	c.write("a")
	moved := c.followers()[0]
	if err := moved.stop(); err != nil {
		t.Fatal(err)
	}
	before, leader := moved.addr, c.leader()
	c.mu.Lock()
	moved.addr = testenv.FreeAddress(t)
	c.mu.Unlock()
	moved.config = func(cfg *Config) { cfg.Join = []string{leader.addr} }
	c.start(moved)
	eventually(t, "the new address is known", func() bool {
		servers, err := c.leader().node.Servers()
		me, _ := find(servers, moved.node.ID())
		return err == nil && me.Addr == moved.addr && me.Addr != before && me.Voter
	})
	c.write("b")
	c.agree()
}

// TestMovedServerIsNeededForTheElection: of two servers, the moved one has the shorter log and cannot lead.
func TestMovedServerIsNeededForTheElection(t *testing.T) {
	c := three(t)
	c.write("a")
	others := c.followers()
	if err := errors.Join(others[0].stop(), others[1].stop()); err != nil {
		t.Fatal(err)
	}
	stayed := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return slices.Contains(others, m) })[0]
	r := stayed.node.raft.Load()
	_ = r.Barrier(0).Error() // it appends an entry that it cannot commit
	c.mu.Lock()
	others[0].addr = testenv.FreeAddress(t)
	c.mu.Unlock()
	c.start(others[0])
	eventually(t, "the new address is known", func() bool {
		servers, err := stayed.node.Servers()
		me, _ := find(servers, others[0].node.ID())
		return err == nil && me.Addr == others[0].addr
	})
	c.write("b")
}

func TestConsentIsForOneSetForEver(t *testing.T) {
	c := &cluster{t: t}
	m := c.add(nil)
	eventually(t, "running", func() bool { return m.node.raft.Load() != nil })
	self := m.node.self()
	a, b := Server{ID: "a", Addr: "127.0.0.1:1"}, Server{ID: "b", Addr: "127.0.0.1:2"}
	ask := func(set ...Server) bool {
		answer, err := m.node.HandleJoin(t.Context(), JoinRequest{Server: a, Founders: set})
		if err != nil && !errors.Is(err, ErrConflict) {
			t.Fatal(err)
		}
		return answer.Consent
	}
	if ask(a, b) {
		t.Fatal("consent to a set without itself")
	}
	for range 2 {
		if !ask(a, self) {
			t.Fatal("no consent to the first set, or not repeated")
		}
	}
	if ask(b, self) {
		t.Fatal("consent to a second set")
	}
	if err := m.stop(); err != nil {
		t.Fatal(err)
	}
	c.start(m)
	eventually(t, "running again", func() bool { return m.node.raft.Load() != nil })
	if ask(b, self) || !ask(a, self) {
		t.Fatal("consent forgotten by a restart")
	}
}

// More servers than are needed, each knowing one other at random: one cluster
// comes to be and holds them all.
func TestFoundingAmongTooMany(t *testing.T) {
	c, chance := &cluster{t: t}, testenv.Rand(t)
	for i := range 5 {
		m := c.add(func(cfg *Config) {
			cfg.BootstrapExpect = 3
			if i > 0 {
				cfg.Join = []string{c.members[chance.IntN(i)].addr}
			}
		})
		// The first knows nobody. It would stay alone if the others founded before it answered.
		eventually(t, "running", func() bool { return m.node.raft.Load() != nil })
	}
	eventually(t, "everyone is a voter of the same cluster", func() bool {
		for _, m := range c.members {
			servers, err := m.node.Servers()
			if err != nil || len(servers) != 5 || voters(servers) != 5 {
				return false
			}
		}
		return true
	})
	c.write("a")
	c.agree()
}

// TestRemovalKeepsAQuorum: with one of three away, the other follower stays until there
// is a replacement; the one that is away may go.
func TestRemovalKeepsAQuorum(t *testing.T) {
	c := three(t)
	c.write("a")
	c.agree()
	away, here := c.followers()[0], c.followers()[1]
	if err := away.stop(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the leader misses it", func() bool {
		for _, f := range c.leader().node.Stats().FollowersSeen {
			if f.ID == away.node.ID() {
				return f.Contact < 0 || f.Contact > 2*fast().Heartbeat
			}
		}
		return false
	})
	err := c.leader().node.RemoveServer(t.Context(), here.node.ID())
	if !errors.Is(err, ErrConflict) || !strings.Contains(err.Error(), "add a replacement") {
		t.Fatalf("the follower that the majority rests on: %v", err)
	}
	if err := c.leader().node.RemoveServer(t.Context(), away.node.ID()); err != nil {
		t.Fatalf("the one that is away: %v", err)
	}
	c.write("b")
}
