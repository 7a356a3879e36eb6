package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"tarn/internal/loop"
)

// A clone of a machine has the id, the certificate and the log of its server. Raft must have only one of the two: an
// entry or a vote that one has given is unknown to the other. The server at the listed address keeps the place.

// Runner identifies the process that answers at an address.
type Runner struct {
	ID string
	// Instance is the Instance of its Node.
	Instance string
}

// ErrNoAnswer means that no server of this cluster has answered at an address.
var ErrNoAnswer = errors.New("no answer")

// identifyTime limits the search for an original. The caller of HandleJoin may wait as little as 3 s.
const identifyTime = 2 * time.Second

// Instance returns a random text that tells this Node from every other one with its id.
func (n *Node) Instance() string { return n.instance }

// Original returns the address at which another machine has answered as this server, or "". From then on this server
// asks for no vote, sends no entry and does not move, until it starts again.
func (n *Node) Original() string {
	if at := n.own.original.Load(); at != nil {
		return *at
	}
	return ""
}

// ownership says whether this server may speak for its id.
type ownership struct {
	searched atomic.Bool
	original atomic.Pointer[string]
}

func (o *ownership) check() error {
	switch {
	case o == nil:
		return nil
	case o.original.Load() != nil:
		return fmt.Errorf("%w: this server is a clone of the one at %s", ErrConflict, *o.original.Load())
	case !o.searched.Load():
		return errors.New("this server has not yet looked for another one with its id")
	}
	return nil
}

// watchForOriginal asks the address at which this server is listed, until this process or another one answers there
// with its id. A follower need not ask: its leader reaches it at that address.
func (n *Node) watchForOriginal(ctx context.Context, r *raft.Raft) error {
	for ctx.Err() == nil {
		if r.State() == raft.Leader || !n.HearsLeader() {
			at, found := n.findHolder(ctx, r)
			if found.ID == n.cfg.ID && found.Instance != n.instance {
				n.cfg.Logger.Error("this machine is a clone, and its node stays out of the cluster; `tarn doctor` says how to go on", "original", at)
				n.own.original.Store(&at)
			}
			if found.ID == n.cfg.ID {
				n.own.searched.Store(true)
				return nil
			}
		}
		n.own.searched.Store(true)
		_ = loop.Sleep(ctx, n.cfg.Timeouts.Heartbeat)
	}
	return nil
}

// findHolder returns the address at which this server is listed, and the process that answers there, if any.
func (n *Node) findHolder(ctx context.Context, r *raft.Raft) (string, Runner) {
	servers, _ := members(r) // it fails only while raft shuts down
	me, listed := find(servers, n.cfg.ID)
	if !listed || n.cfg.Peers == nil {
		return "", Runner{}
	}
	ctx, cancel := context.WithTimeout(ctx, identifyTime)
	defer cancel()
	found, _ := n.cfg.Peers.Identify(ctx, me.Addr) // the address may be dead, or lie before a NAT
	return me.Addr, found
}

// checkMove returns ErrConflict if asking is listed under another address, and still runs there as another process.
// The same process may answer at both addresses, on a machine with two networks.
func (n *Node) checkMove(ctx context.Context, servers []Server, asking Server) error {
	listed, ok := find(servers, asking.ID)
	if !ok || listed.Addr == asking.Addr || n.cfg.Peers == nil {
		return nil
	}
	if asking.ID == n.cfg.ID && asking.Addr != n.self().Addr || n.runsApart(ctx, listed, asking.Addr) {
		return fmt.Errorf("%w: server %s still answers at %s, so it does not move to %s: `tarn doctor` there says whether that is a clone",
			ErrConflict, asking.ID, listed.Addr, asking.Addr)
	}
	return ctx.Err() // a search that was cut short proves nothing
}

// runsApart reports whether a server may run at its listed address as another process than the one at addr.
func (n *Node) runsApart(ctx context.Context, listed Server, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, identifyTime)
	defer cancel()
	former, err := n.cfg.Peers.Identify(ctx, listed.Addr)
	switch {
	case errors.Is(err, ErrNoAnswer):
		return n.acknowledgesAt(listed)
	case err != nil:
		return true
	case former.ID != listed.ID:
		return false
	}
	present, err := n.cfg.Peers.Identify(ctx, addr)
	return err != nil || present != former
}

// acknowledgesAt reports whether a server has just answered this leader at its listed address. It is then only slow.
func (n *Node) acknowledgesAt(listed Server) bool {
	id, at := raft.ServerID(listed.ID), raft.ServerAddress(listed.Addr)
	return n.trans.moves.address(id, at) == at && time.Since(n.acks.last(id).at) < n.cfg.Timeouts.Heartbeat
}
