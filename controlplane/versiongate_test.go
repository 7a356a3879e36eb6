package controlplane

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// gated is a gate with members of the given versions; 0 is one that does not answer.
type gated struct {
	*versionGate
	fsm   *raftfsm.FSM
	index uint64
	// absent is the server that is awaited after a takeover.
	absent atomic.Pointer[tarnv1.OtherNode]

	mu       sync.Mutex
	versions map[string]uint32
}

func (g *gated) upgrade(id string, version uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.versions[id] = version
}

func newGated(versions map[string]uint32) *gated {
	g := &gated{fsm: raftfsm.New(raftfsm.Config{}), versions: versions}
	g.versionGate = newVersionGate(g.fsm)
	g.self = "me"
	g.awaited = g.absent.Load
	g.servers = func() ([]consensus.Server, error) {
		g.mu.Lock()
		defer g.mu.Unlock()
		out := []consensus.Server{{ID: "me", Addr: "me", Voter: true}}
		for id := range g.versions {
			out = append(out, consensus.Server{ID: id, Addr: id})
		}
		return out, nil
	}
	g.ask = func(_ context.Context, addr string) (uint32, error) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if v := g.versions[addr]; v > 0 {
			return v, nil
		}
		return 0, errors.New("no route")
	}
	return g
}

func (g *gated) propose(_ context.Context, cmd *raftv1.Command) error {
	data, err := proto.Marshal(cmd)
	if err != nil {
		return err
	}
	g.index++
	g.fsm.Apply(&raft.Log{Index: g.index, Term: 1, Data: data})
	return g.fsm.Halted()
}

// newest needs the newest version, as every command does whose verb is unknown.
func newest() *raftv1.Command { return &raftv1.Command{} }

// TestNewCommandsWaitForTheLastMember plays an upgrade by one version, node by node.
func TestNewCommandsWaitForTheLastMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(map[string]uint32{"old": raftfsm.CommandVersion - 1, "away": 0, "new": raftfsm.CommandVersion})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- g.run(ctx, g.propose) }()
		err := g.pass(ctx, newest())
		var refusal *raftfsm.Error
		if !errors.As(err, &refusal) || refusal.Code != raftfsm.FailedPrecondition ||
			!strings.Contains(err.Error(), fmt.Sprintf("node old at old runs a tarn of command version %d", raftfsm.CommandVersion-1)) ||
			!strings.Contains(err.Error(), "node away at away does not answer") {
			t.Fatalf("with two members behind: %v", err)
		}
		if err := g.pass(ctx, &raftv1.Command{Verb: &raftv1.Command_PutQuota{}}); err != nil {
			t.Fatalf("a command of the last release: %v", err)
		}
		if len(g.Behind()) != 2 {
			t.Errorf("behind: %v", g.Behind())
		}
		g.upgrade("away", raftfsm.CommandVersion+5)
		time.Sleep(2 * gatePause) // virtual
		if err := g.pass(ctx, newest()); err == nil || g.fsm.View().CommandVersion() != raftfsm.CommandVersion-1 {
			t.Fatalf("a member is one version behind, and the cluster at %d: %v", g.fsm.View().CommandVersion(), err)
		}
		g.upgrade("old", raftfsm.CommandVersion)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		cmd := newest()
		if err := g.pass(ctx, cmd); err != nil || cmd.GetVersion() != raftfsm.VersionOf(newest()) || len(g.Behind()) != 0 {
			t.Errorf("all upgraded: %v, stamped %d, behind %v", err, cmd.GetVersion(), g.Behind())
		}
		if got := g.fsm.View().CommandVersion(); got != raftfsm.CommandVersion {
			t.Errorf("the cluster is at %d", got)
		}
		cancel()
	})
}

// A member that was down when the version needed no raising any more is not told of for ever.
func TestNobodyIsBehindTheNewestVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(map[string]uint32{"other": raftfsm.CommandVersion})
		if err := g.run(t.Context(), g.propose); err != nil {
			t.Fatal(err)
		}
		g.upgrade("other", 0) // away while another leadership begins
		if err := g.run(t.Context(), g.propose); err != nil || len(g.Behind()) != 0 {
			t.Errorf("%v, behind: %v", err, g.Behind())
		}
	})
}

// TestANewClusterIsNotRefused: what comes before the first round waits for it.
func TestANewClusterIsNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(nil)
		passed := make(chan error, 1)
		go func() { passed <- g.pass(t.Context(), newest()) }()
		synctest.Wait()
		if len(passed) != 0 {
			t.Fatal("it did not wait")
		}
		if err := g.run(t.Context(), g.propose); err != nil {
			t.Fatal(err)
		}
		if err := <-passed; err != nil {
			t.Error(err)
		}
	})
}

func TestVersionStaysWhileAServerIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(nil)
		g.absent.Store(&tarnv1.OtherNode{Name: "s1"})
		done := make(chan error, 1)
		go func() { done <- g.run(t.Context(), g.propose) }()
		err := g.pass(t.Context(), newest())
		if err == nil || !strings.Contains(err.Error(), "node s1") || g.fsm.View().CommandVersion() != raftfsm.OldestVersion {
			t.Errorf("the cluster is at %d: %v", g.fsm.View().CommandVersion(), err)
		}
		g.absent.Store(nil)
		if err := <-done; err != nil || g.fsm.View().CommandVersion() != raftfsm.CommandVersion {
			t.Errorf("after the wait the cluster is at %d: %v", g.fsm.View().CommandVersion(), err)
		}
	})
}

func TestVoteNeedsTheClustersVersion(t *testing.T) {
	g := newGated(nil)
	if err := g.run(t.Context(), g.propose); err != nil {
		t.Fatal(err)
	}
	g.versions = map[string]uint32{"old": raftfsm.CommandVersion - 1, "same": raftfsm.CommandVersion}
	if err := g.mayVote(t.Context(), consensus.Server{Addr: "same"}); err != nil {
		t.Errorf("the same version: %v", err)
	}
	if err := g.mayVote(t.Context(), consensus.Server{Addr: "old"}); !errors.Is(err, consensus.ErrTooOld) {
		t.Errorf("an older version: %v", err)
	}
	if err := g.mayVote(t.Context(), consensus.Server{Addr: "away"}); err == nil || errors.Is(err, consensus.ErrTooOld) {
		t.Errorf("an unknown version: %v", err)
	}
}

func TestStoredLogIsRaised(t *testing.T) {
	const stored, oldest, current = raftfsm.Version13, raftfsm.OldestVersion, raftfsm.CommandVersion
	for name, c := range map[string]struct {
		members map[string]uint32
		awaited *tarnv1.OtherNode
		want    uint32
	}{
		"all are upgraded":            {map[string]uint32{"b": current}, nil, current},
		"beside the last release":     {map[string]uint32{"b": oldest}, nil, oldest},
		"without a silent member":     {map[string]uint32{"b": current, "c": 0}, nil, oldest},
		"without the awaited server":  {nil, &tarnv1.OtherNode{Id: "b"}, oldest},
		"though that one is old":      {map[string]uint32{"b": stored}, &tarnv1.OtherNode{Id: "b"}, oldest},
		"not beside an old member":    {map[string]uint32{"b": current, "c": stored}, nil, stored},
		"nor while another is absent": {map[string]uint32{"c": stored}, &tarnv1.OtherNode{Id: "b"}, stored},
	} {
		g := newGated(c.members)
		g.absent.Store(c.awaited)
		raise := &raftv1.Command_SetCommandVersion{SetCommandVersion: &raftv1.SetCommandVersion{Version: stored}}
		if err := g.propose(t.Context(), &raftv1.Command{Verb: raise}); err != nil {
			t.Fatal(err)
		}
		err := g.open(t.Context(), g.propose)
		_, refused := errors.AsType[*oldMemberError](err)
		if got := g.fsm.View().CommandVersion(); got != c.want || refused != (c.want == stored) {
			t.Errorf("%s: version %d, want %d; %v", name, got, c.want, err)
		}
	}
}

// An old node that returns halts again and again, and may answer in between.
func TestOldNodeDoesNotStopARaisedLog(t *testing.T) {
	g := newGated(map[string]uint32{"old": 0})
	if err := g.open(t.Context(), g.propose); err != nil {
		t.Fatal(err)
	}
	g.upgrade("old", raftfsm.Version13)
	if err := g.round(t.Context(), g.propose); err != nil || len(g.Behind()) != 1 {
		t.Errorf("%v, behind: %v", err, g.Behind())
	}
}

// A refusal of its registration would end an agent's standing rights.
func TestCommandBeforeTheRaiseMayBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := newGated(nil).pass(t.Context(), &raftv1.Command{Verb: &raftv1.Command_RegisterHost{}})
		if code := gate.ToConnect(err, "").Code(); code != connect.CodeUnavailable {
			t.Errorf("%v: %v", code, err)
		}
	})
}
