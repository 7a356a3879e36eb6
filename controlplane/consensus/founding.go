package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"tarn/internal/durable"
	"tarn/internal/loop"
)

// Peers calls control-plane nodes, over mTLS. The implementation must not retry; this package does.
type Peers interface {
	// Join calls HandleJoin.
	Join(ctx context.Context, addr string, req JoinRequest) (JoinAnswer, error)
	// Identify asks which process runs at addr. The error wraps ErrNoAnswer unless a node has sent it.
	Identify(ctx context.Context, addr string) (Runner, error)
}

// JoinRequest is a server's request to join a cluster, to bootstrap one, or to check its membership.
type JoinRequest struct {
	Server Server // the caller; Voter is ignored
	// Known lists the other servers without a cluster that the caller knows of.
	Known []Server
	// Founders, if not empty, asks for consent to found a cluster of exactly these.
	Founders []Server
	// StillMember asks only whether the server is a member, and changes nothing.
	StillMember bool
	// Former means that the server has been a member.
	Former bool
}

// JoinStatus is the outcome of a JoinRequest.
type JoinStatus int

// The answers to a JoinRequest.
const (
	JoinDone      JoinStatus = iota + 1 // the server is a member now
	JoinElsewhere                       // there is a cluster; ask LeaderAddr if it is not empty
	JoinNoCluster                       // the answering server has none either
	JoinRemoved                         // the leader's answer to StillMember or Former: the server is not a member
)

// JoinAnswer answers a JoinRequest.
type JoinAnswer struct {
	Status     JoinStatus
	LeaderAddr string
	Known      []Server // servers without a cluster, the answering one included
	Consent    bool     // agrees to bootstrap with the request's Founders
}

// joinCall is the timeout of one call to another node.
const joinCall = 5 * time.Second

// founding is the set of other servers that this one has learned of while looking for a cluster.
type founding struct {
	mu    sync.Mutex
	known map[string]Server
}

func (f *founding) learn(servers ...Server) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range servers {
		if s.ID != "" && s.Addr != "" && len(f.known) < 64 {
			f.known[s.ID] = Server{ID: s.ID, Addr: s.Addr}
		}
	}
}

// list returns the known servers, sorted by id.
func (f *founding) list() []Server {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := make([]Server, 0, len(f.known))
	for _, s := range f.known {
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b Server) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

func (n *Node) self() Server {
	return Server{ID: n.cfg.ID, Addr: n.cfg.Stream.Addr().String()}
}

// HandleJoin answers another server. The caller has checked that it is a
// control-plane node of this cluster whose certificate has the id req.Server.ID.
// Errors are those of AddServer, and ErrConflict for the clone of a running server.
func (n *Node) HandleJoin(ctx context.Context, req JoinRequest) (JoinAnswer, error) {
	r, err := n.running()
	if err != nil {
		return JoinAnswer{}, err
	}
	if err := n.followMove(ctx, r, req.Server); err != nil && !req.StillMember {
		return JoinAnswer{}, err
	}
	if r.State() == raft.Leader {
		return n.joinAsLeader(ctx, req)
	}
	if r.LastIndex() > 0 {
		_, addr, _ := n.Leader()
		return JoinAnswer{Status: JoinElsewhere, LeaderAddr: addr}, nil
	}
	if req.StillMember {
		return JoinAnswer{Status: JoinNoCluster}, nil
	}
	n.found.learn(append(req.Known, req.Server, n.self())...)
	answer := JoinAnswer{Status: JoinNoCluster, Known: n.found.list()}
	if len(req.Founders) > 0 {
		err = n.consent(r, req.Founders)
		answer.Consent = err == nil
	}
	if err != nil {
		n.cfg.Logger.Info("no consent to found a cluster", "asked_by", req.Server.ID, "err", err)
	}
	return answer, nil
}

func (n *Node) joinAsLeader(ctx context.Context, req JoinRequest) (JoinAnswer, error) {
	if req.StillMember || req.Former {
		if answer, err := n.handleStillMember(ctx, req.Server.ID); req.StillMember || err != nil || answer.Status == JoinRemoved {
			return answer, err
		}
	}
	if err := n.admit(ctx, req.Server.ID, req.Server.Addr, true); err != nil {
		return JoinAnswer{}, err
	}
	return JoinAnswer{Status: JoinDone}, nil
}

// enter joins or bootstraps a cluster. It returns once this server is a member under its current
// address or is known to be a clone, or ctx ends. It returns ErrRemoved for a former member, which must not join by itself.
func (n *Node) enter(ctx context.Context, r *raft.Raft) error {
	n.found.learn(n.self())
	for ctx.Err() == nil && n.Original() == "" {
		servers, err := members(r)
		if err != nil {
			return err
		}
		if me, ok := find(servers, n.cfg.ID); ok && me.Addr == n.self().Addr {
			return nil
		}
		n.found.learn(append(servers, n.self())...) // after a change of address, ask the known members
		former := exists(filepath.Join(n.cfg.Dir, memberFile))
		if err := n.joinRound(ctx, r, former); err != nil {
			return err
		}
		// Jitter keeps servers that were started together from asking in step.
		_ = loop.Sleep(ctx, n.cfg.Timeouts.Join/2+rand.N(n.cfg.Timeouts.Join))
	}
	return nil
}

// joinRound sends a join request to every known address. If it finds no cluster, it tries to bootstrap
// one.
func (n *Node) joinRound(ctx context.Context, r *raft.Raft, former bool) error {
	if r.State() == raft.Leader { // this node leads, but is listed under its former address
		if err := n.moveSelf(ctx, r); err != nil {
			n.cfg.Logger.Warn("the new address of this node is not in force yet", "err", err)
		}
		return nil
	}
	cluster := false
	for _, addr := range n.targets() {
		answer, err := n.ask(ctx, addr, JoinRequest{Server: n.self(), Known: n.found.list(), Former: former})
		if err == nil && answer.Status == JoinElsewhere && answer.LeaderAddr != "" {
			cluster = true
			answer, err = n.ask(ctx, answer.LeaderAddr, JoinRequest{Server: n.self(), Former: former})
		}
		if err != nil {
			n.cfg.Logger.Debug("another node did not let this one join", "addr", addr, "err", err)
			continue
		}
		switch answer.Status {
		case JoinDone:
			return nil
		case JoinRemoved:
			return n.markRemoved()
		}
		cluster = cluster || answer.Status == JoinElsewhere
		n.found.learn(answer.Known...)
	}
	if cluster || n.cfg.BootstrapExpect == 0 || r.LastIndex() > 0 {
		return nil
	}
	return n.tryBootstrap(ctx, r)
}

// targets returns the addresses of the other servers, both configured and learned.
func (n *Node) targets() []string {
	me := n.self().Addr
	var out []string
	add := func(addr string) {
		if addr != me && !slices.Contains(out, addr) {
			out = append(out, addr)
		}
	}
	for _, addr := range n.cfg.Join {
		add(addr)
	}
	for _, s := range n.found.list() {
		add(string(n.trans.moves.address(raft.ServerID(s.ID), raft.ServerAddress(s.Addr))))
	}
	return out
}

func (n *Node) ask(ctx context.Context, addr string, req JoinRequest) (JoinAnswer, error) {
	if err := n.own.check(); err != nil {
		return JoinAnswer{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, joinCall)
	defer cancel()
	return n.cfg.Peers.Join(ctx, addr, req)
}

// tryBootstrap bootstraps a cluster if enough servers are known and each consents to the same set of
// founders. Only the server with the lowest id tries. Each server consents to only one set, and
// records it on disk, so lost or repeated messages cannot create two overlapping clusters. Consent is
// requested in the order of ids, and the first refusal ends the attempt. Rivals that know different
// servers thus cannot deadlock, and the losers join the winner's cluster.
//
// There are two limits. BootstrapExpect must be more than half of the servers first started, or
// disjoint sets may both succeed. And if a founder is permanently lost before the bootstrap, the
// others wait for it until their empty data directories are deleted.
func (n *Node) tryBootstrap(ctx context.Context, r *raft.Raft) error {
	founders := n.found.list()
	if len(founders) < n.cfg.BootstrapExpect {
		return nil
	}
	founders = founders[:n.cfg.BootstrapExpect]
	if founders[0].ID != n.cfg.ID {
		return nil
	}
	if err := n.consent(r, founders); err != nil {
		n.cfg.Logger.Warn("cannot found a cluster", "err", err)
		return nil
	}
	for _, s := range founders[1:] {
		answer, err := n.ask(ctx, s.Addr, JoinRequest{Server: n.self(), Founders: founders})
		if err != nil || !answer.Consent {
			n.cfg.Logger.Info("a founder did not consent yet", "server", s.ID, "addr", s.Addr, "err", err)
			return nil
		}
	}
	return n.bootstrap(r, founders)
}

func (n *Node) bootstrap(r *raft.Raft, founders []Server) error {
	err := r.BootstrapCluster(asVoters(founders)).Error()
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("found cluster: %w", err)
	}
	n.cfg.Logger.Info("cluster founded", "servers", len(founders))
	return nil
}

// consent durably commits this server to one set of founders. It returns ErrConflict if the server has
// consented to another set, has a log, or is not in this set.
func (n *Node) consent(r *raft.Raft, founders []Server) error {
	n.change.Lock()
	defer n.change.Unlock()
	me, ok := find(founders, n.cfg.ID)
	if !ok || me.Addr != n.self().Addr || r.LastIndex() > 0 {
		return fmt.Errorf("%w: not an empty founder at this address", ErrConflict)
	}
	want := foundersText(founders)
	have, err := os.ReadFile(filepath.Join(n.cfg.Dir, grantFile))
	if errors.Is(err, fs.ErrNotExist) {
		return durable.Replace(filepath.Join(n.cfg.Dir, grantFile), []byte(want))
	}
	if err != nil {
		return fmt.Errorf("read founding set: %w", err)
	}
	if string(have) != want {
		return fmt.Errorf("%w: bound to another founding set", ErrConflict)
	}
	return nil
}

func foundersText(founders []Server) string {
	var b strings.Builder
	for _, s := range founders {
		fmt.Fprintf(&b, "%s %s\n", s.ID, s.Addr)
	}
	return b.String()
}
