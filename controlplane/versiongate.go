package controlplane

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/controlplane/consensus"
	"tarn/internal/cause"
	"tarn/internal/loop"
	"tarn/internal/release"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// gateWait is how long a command that needs a higher command version waits for the leader's first
	// poll of the members. A new cluster's version is raised moments after its bootstrap.
	gateWait = 5 * time.Second
	// gatePause is the pause between two polls while a member is too old or does not answer.
	gatePause  = 5 * time.Second
	askVersion = 3 * time.Second
)

// versionGate admits only commands that every member can apply. The leader polls the members, and
// raises the cluster's command version when the last of them has been upgraded. The version stays while a
// server is awaited after a takeover, and a node below it gets no vote. Only the step to raftfsm.OldestVersion does not
// wait for silent or awaited servers, since no host could register meanwhile.
type versionGate struct {
	state   interface{ View() *raftfsm.View }
	servers func() ([]consensus.Server, error)
	// awaited returns the server that a takeover has removed, and that has no vote again yet; or nil.
	awaited func() *tarnv1.OtherNode
	// ask returns the highest command version that the member at addr can apply.
	ask func(ctx context.Context, addr string) (uint32, error)
	// self is this node's id, and newest the highest command version that it can apply.
	self   string
	newest uint32

	mu     sync.Mutex
	asked  chan struct{} // closed after the first round of this leadership
	behind []string      // one sentence for each member that holds the version back
}

func newVersionGate(state interface{ View() *raftfsm.View }) *versionGate {
	return &versionGate{state: state, newest: raftfsm.CommandVersion, asked: make(chan struct{})}
}

// pass sets the command's version. It returns nil if all members can apply that version, and otherwise
// an error that names the members to upgrade.
func (g *versionGate) pass(ctx context.Context, cmd *raftv1.Command) error {
	needs := raftfsm.VersionOf(cmd)
	cmd.Version = needs
	if _, raises := cmd.GetVerb().(*raftv1.Command_SetCommandVersion); raises || needs <= g.state.View().CommandVersion() {
		return nil
	}
	g.awaitRound(ctx)
	have := g.state.View().CommandVersion()
	switch {
	case needs <= have:
		return nil
	case have < raftfsm.OldestVersion: // the leader is about to raise it, and a refusal would end an agent's standing rights
		return consensus.ErrBusy
	}
	why := "the members were not asked yet"
	if behind := g.Behind(); len(behind) > 0 {
		why = strings.Join(behind, "; ")
	}
	return &raftfsm.Error{Code: raftfsm.FailedPrecondition, Reason: cause.NeedsUpgrade, Message: fmt.Sprintf(
		"this needs command version %d and the cluster is at %d until every control-plane node can apply more: %s; upgrade these nodes and repeat", needs, have, why)}
}

func (g *versionGate) awaitRound(ctx context.Context) {
	g.mu.Lock()
	asked := g.asked
	g.mu.Unlock()
	select {
	case <-asked:
	case <-time.After(gateWait):
	case <-ctx.Done():
	}
}

// Behind describes the members that hold the command version back, as of the leader's last poll.
func (g *versionGate) Behind() []string {
	if g.state.View().CommandVersion() >= g.newest {
		return nil // the version is current, so the last poll's result is obsolete
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.behind)
}

// run polls the members and raises the version during one term. It returns when the cluster has
// reached this node's version or ctx ends.
func (g *versionGate) run(ctx context.Context, propose func(context.Context, *raftv1.Command) error) error {
	g.begin()
	for {
		if err := g.round(ctx, propose); err != nil {
			return err
		}
		if g.state.View().CommandVersion() >= g.newest {
			return nil
		}
		if loop.Sleep(ctx, gatePause) != nil {
			return nil
		}
	}
}

func (g *versionGate) begin() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.behind = nil
	select {
	case <-g.asked:
		g.asked = make(chan struct{})
	default:
	}
}

// open raises a new log, or one of an old release, to raftfsm.OldestVersion or higher.
func (g *versionGate) open(ctx context.Context, propose func(context.Context, *raftv1.Command) error) error {
	if g.state.View().CommandVersion() >= raftfsm.OldestVersion {
		return nil
	}
	return g.round(ctx, propose)
}

// round polls all members once, and raises the version to the highest that they all can apply.
func (g *versionGate) round(ctx context.Context, propose func(context.Context, *raftv1.Command) error) error {
	common, behind, err := g.common(ctx)
	if err != nil {
		return err
	}
	if next := max(common, raftfsm.OldestVersion); next > g.state.View().CommandVersion() {
		err = propose(ctx, &raftv1.Command{Verb: &raftv1.Command_SetCommandVersion{
			SetCommandVersion: &raftv1.SetCommandVersion{Version: next},
		}})
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.behind = behind
	select {
	case <-g.asked:
	default:
		close(g.asked)
	}
	return err
}

// oldMemberError names a member that runs a release before raftfsm.OldestVersion, and that raising the log would halt.
type oldMemberError struct{ addr string }

func (e *oldMemberError) Error() string { return release.Refusal(e.addr) }

// common returns the highest version that all members can apply, at most this node's own, and a
// sentence for each member that is behind this node. A member that does not answer counts as version
// 0, and so does an awaited server. The error may be an *oldMemberError.
func (g *versionGate) common(ctx context.Context) (common uint32, behind []string, err error) {
	common = g.newest
	// Read this before the members: a server is among them when it ceases to be awaited.
	other := g.awaited()
	if other != nil {
		common = 0
		behind = append(behind, fmt.Sprintf("node %s at %s is not back from a takeover, and may run an older tarn", other.GetName(), other.GetAddress()))
	}
	servers, err := g.servers()
	if err != nil {
		return 0, nil, err
	}
	for _, s := range servers {
		if s.ID == g.self || s.ID == other.GetId() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, askVersion)
		version, err := g.ask(limited, s.Addr)
		cancel()
		switch {
		case err != nil:
			version = 0
			behind = append(behind, fmt.Sprintf("node %s at %s does not answer", s.ID, s.Addr))
		case max(version, g.state.View().CommandVersion()) < raftfsm.OldestVersion: // a log that is raised has halted it
			return 0, nil, &oldMemberError{s.Addr}
		case version < g.newest:
			behind = append(behind, fmt.Sprintf("node %s at %s runs a tarn of command version %d", s.ID, s.Addr, version))
		}
		common = min(common, version)
	}
	return common, behind, nil
}

// mayVote implements consensus.Config.MayVote. A voter that the log halts would cost the others their
// majority.
func (g *versionGate) mayVote(ctx context.Context, s consensus.Server) error {
	ctx, cancel := context.WithTimeout(ctx, askVersion)
	defer cancel()
	knows, err := g.ask(ctx, s.Addr)
	if err != nil {
		return fmt.Errorf("ask for its command version: %w", err)
	}
	if have := g.state.View().CommandVersion(); knows < have {
		return fmt.Errorf("%w: the cluster is at command version %d, and %s knows up to %d: install a newer tarn on it",
			consensus.ErrTooOld, have, s.Addr, knows)
	}
	return nil
}
