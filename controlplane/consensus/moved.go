package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Only a leader can record the new address of a server. If the cluster needs that server's vote, and the
// server's log is too short for it to lead, the others must reach it before that.

// moveLasts is how long a new address is used after the request to join that named it.
const moveLasts = 30 * time.Second

// moves holds the new addresses that members have named, by raft.ServerID.
type moves struct{ all sync.Map }

type move struct {
	from, to raft.ServerAddress
	at       time.Time
}

// followMove begins to use the new address of a server that asks to join, unless checkMove refuses it.
func (n *Node) followMove(ctx context.Context, r *raft.Raft, asking Server) error {
	servers, err := members(r)
	if err != nil {
		return err
	}
	if err := n.checkMove(ctx, servers, asking); err != nil {
		return err
	}
	n.trans.moves.note(servers, asking)
	return nil
}

// moveSelf records the new address of this server, which leads.
func (n *Node) moveSelf(ctx context.Context, r *raft.Raft) error {
	if err := n.followMove(ctx, r, n.self()); err != nil {
		return err
	}
	return n.admit(ctx, n.cfg.ID, n.self().Addr, true)
}

// note records the address of a server that asks to join, if the membership has it under another one.
func (m *moves) note(members []Server, asking Server) {
	if known, ok := find(members, asking.ID); ok && known.Addr != asking.Addr {
		m.all.Store(raft.ServerID(asking.ID), move{raft.ServerAddress(known.Addr), raft.ServerAddress(asking.Addr), time.Now()})
	}
}

// forget ends the use of a server's new address, just before the leader records it. If an append to the
// old address succeeded then, raft 1.8.0 would read its record of the peer without a lock.
func (m *moves) forget(id string) { m.all.Delete(raft.ServerID(id)) }

// address returns the address at which to reach a server that the membership lists at target.
func (m *moves) address(id raft.ServerID, target raft.ServerAddress) raft.ServerAddress {
	if m == nil {
		return target
	}
	stored, _ := m.all.Load(id)
	if now, ok := stored.(move); ok && now.from == target && time.Since(now.at) < moveLasts {
		return now.to
	}
	return target
}

// RequestVote implements raft.Transport.
func (t transport) RequestVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.own.check(); err != nil {
		return err
	}
	return t.NetworkTransport.RequestVote(id, t.moves.address(id, target), req, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (t transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.own.check(); err != nil {
		return err
	}
	return t.NetworkTransport.RequestPreVote(id, t.moves.address(id, target), req, resp)
}
