package consensus

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/hashicorp/raft"

	"tarn/internal/durable"
	"tarn/internal/loop"
)

// askAfter is the number of heartbeat timeouts without a leader after which a server asks whether it
// is still a member. Any election that can succeed has finished by then.
const askAfter = 5

// runMembership joins this server to the cluster, and returns ErrRemoved if it is later removed. The
// leader stops replicating to a server as soon as its removal is committed, so the server may never
// receive that entry. A server that has had no leader for a long time therefore asks.
func (n *Node) runMembership(ctx context.Context, r *raft.Raft) error {
	if err := n.enter(ctx, r); err != nil || ctx.Err() != nil {
		return err
	}
	alone := 0
	for range loop.Ticks(ctx, n.cfg.Timeouts.Heartbeat) {
		if _, leader := r.LeaderWithID(); leader == "" {
			alone++
		} else {
			alone = 0
		}
		out, err := n.seesRemoval()
		if err == nil && !out && alone >= askAfter {
			out, err = n.askIfRemoved(ctx, r)
		}
		if err == nil && !out && n.isListedElsewhere(r) {
			err = n.enter(ctx, r)
		}
		if err != nil {
			return err
		}
		if out {
			return n.markRemoved()
		}
	}
	return nil
}

// isListedElsewhere reports whether the membership has another address for this server, as after a clone has had its place.
func (n *Node) isListedElsewhere(r *raft.Raft) bool {
	servers, _ := members(r) // it fails only while raft shuts down
	me, listed := find(servers, n.cfg.ID)
	return listed && me.Addr != n.self().Addr
}

// WasRemoved reports whether the server whose data is in dir has learned of its removal.
func WasRemoved(dir string) bool { return exists(filepath.Join(dir, removedFile)) }

// markRemoved keeps this server from starting again, and returns ErrRemoved.
func (n *Node) markRemoved() error {
	return errors.Join(ErrRemoved, durable.Replace(filepath.Join(n.cfg.Dir, removedFile), nil))
}

// seesRemoval reports whether this server was once a member and is missing from the committed
// membership. The first condition matters because a new server replays memberships from before it
// joined.
func (n *Node) seesRemoval() (bool, error) {
	was, err := n.noteMembership()
	now := n.fsm.members.Load()
	if err != nil || now == nil || now.restored || !was {
		return false, err
	}
	_, ok := find(now.servers, n.cfg.ID)
	return !ok, nil
}

// noteMembership reports whether this server has ever been a member, and records that on disk.
func (n *Node) noteMembership() (bool, error) {
	if exists(filepath.Join(n.cfg.Dir, memberFile)) {
		return true, nil
	}
	if !n.fsm.wasMember.Load() {
		return false, nil
	}
	return true, durable.Replace(filepath.Join(n.cfg.Dir, memberFile), nil)
}

// askIfRemoved asks the leader, through any known server, whether this server was removed. If it is no
// member only because its addition was never committed, it tries to join again.
func (n *Node) askIfRemoved(ctx context.Context, r *raft.Raft) (bool, error) {
	if n.cfg.Peers == nil || n.askLeader(ctx, r) != JoinRemoved {
		return false, nil
	}
	if was, err := n.noteMembership(); was || err != nil {
		return was, err
	}
	return false, n.joinRound(ctx, r, false)
}

// askLeader returns the leader's answer to whether this server is a member, or JoinElsewhere if no
// leader was reached.
func (n *Node) askLeader(ctx context.Context, r *raft.Raft) JoinStatus {
	if servers, err := members(r); err == nil {
		n.found.learn(servers...)
	}
	for _, addr := range n.targets() {
		answer, err := n.ask(ctx, addr, JoinRequest{Server: n.self(), StillMember: true})
		if err == nil && answer.Status == JoinElsewhere && answer.LeaderAddr != "" && answer.LeaderAddr != n.self().Addr {
			answer, err = n.ask(ctx, answer.LeaderAddr, JoinRequest{Server: n.self(), StillMember: true})
		}
		if err != nil {
			n.cfg.Logger.Debug("another node did not say whether this one is a member", "addr", addr, "err", err)
			continue
		}
		if answer.Status == JoinRemoved || answer.Status == JoinDone {
			return answer.Status
		}
	}
	return JoinElsewhere
}

// handleStillMember answers a StillMember request on the leader. It first confirms its leadership, and
// uses only the committed membership, because JoinRemoved stops the caller permanently.
func (n *Node) handleStillMember(ctx context.Context, id string) (JoinAnswer, error) {
	if _, err := n.ReadIndex(ctx); err != nil {
		return JoinAnswer{}, err
	}
	now := n.fsm.members.Load()
	if now == nil {
		return JoinAnswer{}, ErrBusy
	}
	if _, ok := find(now.servers, id); ok {
		return JoinAnswer{Status: JoinDone}, nil
	}
	if n.cfg.Awaited != nil && n.cfg.Awaited(id) {
		return JoinAnswer{Status: JoinElsewhere}, nil
	}
	return JoinAnswer{Status: JoinRemoved}, nil
}
