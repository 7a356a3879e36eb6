package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	tarnv1 "tarn/proto/tarn/v1"
)

// Server is a member of the cluster.
type Server struct {
	ID    string
	Addr  string // host:port
	Voter bool   // false until the leader found it caught up and stable
}

// ServersOf converts protobuf messages to servers.
func ServersOf(in []*tarnv1.RaftServer) []Server {
	var out []Server
	for _, s := range in {
		out = append(out, Server{ID: s.GetId(), Addr: s.GetAddress(), Voter: s.GetVoter()})
	}
	return out
}

// Messages converts servers to protobuf messages.
func Messages(in []Server) []*tarnv1.RaftServer {
	var out []*tarnv1.RaftServer
	for _, s := range in {
		out = append(out, &tarnv1.RaftServer{Id: s.ID, Address: s.Addr, Voter: s.Voter})
	}
	return out
}

// promoteSlack is how many entries a server may be behind and count as caught up.
const promoteSlack = 256

// Servers returns the members, as of the newest configuration this node has,
// committed or not.
func (n *Node) Servers() ([]Server, error) {
	r, err := n.running()
	if err != nil {
		return nil, err
	}
	return members(r)
}

// members returns the newest configuration that raft has, committed or not.
func members(r *raft.Raft) ([]Server, error) {
	future := r.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, fmt.Errorf("read membership: %w", err)
	}
	return fromConfiguration(future.Configuration()), nil
}

func fromConfiguration(c raft.Configuration) []Server {
	var out []Server
	for _, s := range c.Servers {
		out = append(out, Server{ID: string(s.ID), Addr: string(s.Address), Voter: s.Suffrage == raft.Voter})
	}
	return out
}

func find(servers []Server, id string) (Server, bool) {
	for _, s := range servers {
		if s.ID == id {
			return s, true
		}
	}
	return Server{}, false
}

// AddServer adds a server as a non-voter. It becomes a voter automatically once it is caught up and
// stable. Adding a member again changes nothing. Leader only. It returns ErrConflict if another member
// has the address (remove that member first), or if the member exists under another address. Only the
// server itself can change its address, through HandleJoin, because raft would silently send
// everything to the new one. It returns ErrTooOld for a server that the log would halt.
func (n *Node) AddServer(ctx context.Context, id, addr string) error {
	if err := n.mayVote(ctx, Server{ID: id, Addr: addr}); errors.Is(err, ErrTooOld) {
		return err
	}
	return n.admit(ctx, id, addr, false)
}

func (n *Node) mayVote(ctx context.Context, s Server) error {
	if n.cfg.MayVote == nil {
		return nil
	}
	return n.cfg.MayVote(ctx, s)
}

// admit implements AddServer. proven means that the caller holds the certificate of id and has passed
// checkMove, and so may change its address.
func (n *Node) admit(ctx context.Context, id, addr string, proven bool) error {
	if n.cfg.Admits != nil && id != n.cfg.ID {
		if err := n.cfg.Admits(id); err != nil {
			return err
		}
	}
	return n.reconfigure(ctx, func(r *raft.Raft, servers []Server, index uint64) (raft.Future, error) {
		for _, s := range servers {
			if s.Addr == addr && s.ID != id {
				return nil, fmt.Errorf("%w: address %s belongs to server %s", ErrConflict, addr, s.ID)
			}
			if s.ID == id && s.Addr == addr {
				return nil, nil
			}
			if s.ID == id && !proven {
				return nil, fmt.Errorf("%w: server %s is at %s; only the server itself changes that, by starting with another advertise address", ErrConflict, id, s.Addr)
			}
		}
		if known, ok := find(servers, id); ok && known.Addr != addr {
			if !n.IsLeader() { // it may need the moved server for its first commit
				return nil, fmt.Errorf("%w: the leader is not ready yet, retry", ErrConflict)
			}
			n.trans.moves.forget(id)
		}
		return r.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), index, enqueueTimeout(ctx)), nil
	})
}

// RemoveServer permanently removes a server from the cluster. Leader only; the leader may remove
// itself, and its Run then returns ErrRemoved. It returns ErrConflict for an unknown id, for the last
// voter, and for a voter without which the reachable voters would be no majority (add a replacement
// first).
func (n *Node) RemoveServer(ctx context.Context, id string) error {
	return n.reconfigure(ctx, func(r *raft.Raft, servers []Server, index uint64) (raft.Future, error) {
		target, ok := find(servers, id)
		if !ok {
			return nil, fmt.Errorf("%w: no server %s", ErrConflict, id)
		}
		if target.Voter && voters(servers) == 1 {
			return nil, fmt.Errorf("%w: %s is the last voter", ErrConflict, id)
		}
		if err := n.checkQuorumWithout(servers, id, r.CurrentTerm()); err != nil {
			return nil, err
		}
		return r.RemoveServer(raft.ServerID(id), index, enqueueTimeout(ctx)), nil
	})
}

// checkQuorumWithout refuses a removal after which the leader could commit nothing.
func (n *Node) checkQuorumWithout(servers []Server, id string, term uint64) error {
	voters, alive := 0, 0
	for _, s := range servers {
		if !s.Voter || s.ID == id {
			continue
		}
		voters++
		a := n.acks.last(raft.ServerID(s.ID))
		if s.ID == n.cfg.ID || a.term == term && time.Since(a.at) < 2*n.cfg.Timeouts.Heartbeat {
			alive++
		}
	}
	if target, _ := find(servers, id); target.Voter && alive <= voters/2 {
		return fmt.Errorf("%w: without %s only %d of %d voters would answer: add a replacement and wait for its vote first", ErrConflict, id, alive, voters)
	}
	return nil
}

func voters(servers []Server) int {
	count := 0
	for _, s := range servers {
		if s.Voter {
			count++
		}
	}
	return count
}

type changeFunc func(r *raft.Raft, servers []Server, index uint64) (raft.Future, error)

// reconfigure calls change with the committed membership and its index, so that the change applies
// only on top of that membership. It returns ErrConflict while an earlier change, perhaps another
// leader's, is still uncommitted.
func (n *Node) reconfigure(ctx context.Context, change changeFunc) error {
	r, err := n.running()
	if err != nil {
		return err
	}
	n.change.Lock()
	defer n.change.Unlock()
	if r.State() != raft.Leader {
		return n.notLeader()
	}
	latest, err := members(r)
	if err != nil {
		return err
	}
	now := n.fsm.members.Load()
	if now == nil || !slices.Equal(now.servers, latest) {
		return fmt.Errorf("%w: an earlier change is not finished yet, retry", ErrConflict)
	}
	future, err := change(r, now.servers, now.index)
	if err != nil || future == nil {
		return err
	}
	return n.await(ctx, future)
}

// runPromotions makes voters of the non-voters that have been reachable and caught up for
// Timeouts.Promote without a break.
func (n *Node) runPromotions(ctx context.Context, r *raft.Raft, term uint64) error {
	since := map[string]time.Time{}
	ticker := time.Tick(max(n.cfg.Timeouts.Promote/10, 10*time.Millisecond))
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case now := <-ticker:
			if err := n.promoteReady(ctx, r, term, since, now); err != nil {
				n.cfg.Logger.Warn("promotion of a server failed, it will be tried again", "term", term, "err", err)
			}
		}
	}
}

func (n *Node) promoteReady(ctx context.Context, r *raft.Raft, term uint64, since map[string]time.Time, now time.Time) error {
	servers, err := members(r)
	if err != nil {
		return err
	}
	for _, s := range servers {
		a := n.acks.last(raft.ServerID(s.ID))
		healthy := a.term == term && now.Sub(a.at) < n.cfg.Timeouts.Heartbeat &&
			a.lastLog+promoteSlack >= r.CommitIndex()
		if s.Voter || !healthy {
			delete(since, s.ID)
			continue
		}
		if _, seen := since[s.ID]; !seen {
			since[s.ID] = now
		}
		if now.Sub(since[s.ID]) < n.cfg.Timeouts.Promote {
			continue
		}
		if err := n.mayVote(ctx, s); err != nil {
			n.cfg.Logger.Warn("server is caught up, but gets no vote", "server", s.ID, "addr", s.Addr, "err", err)
			delete(since, s.ID)
			continue
		}
		return n.promote(ctx, s)
	}
	return nil
}

func (n *Node) promote(ctx context.Context, s Server) error {
	n.cfg.Logger.Info("server is caught up and gets a vote", "server", s.ID, "addr", s.Addr)
	return n.reconfigure(ctx, func(r *raft.Raft, servers []Server, index uint64) (raft.Future, error) {
		if now, ok := find(servers, s.ID); !ok || now != s {
			return nil, nil // changed meanwhile; the next round checks again
		}
		return r.AddVoter(raft.ServerID(s.ID), raft.ServerAddress(s.Addr), index, enqueueTimeout(ctx)), nil
	})
}
