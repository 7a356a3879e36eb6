package controlplane

import (
	"context"
	"fmt"

	"tarn/controlplane/backup"
	"tarn/controlplane/consensus"
	"tarn/raftfsm"
)

// Survivor describes the Raft state on the disk of a stopped node, after the loss of a majority.
type Survivor struct {
	NodeID string
	consensus.Peeked
}

// Inspect reads the Raft state of the stopped node of cfg, without using the network.
func Inspect(cfg Config) (Survivor, error) {
	n, err := openOffline(cfg)
	if err != nil {
		return Survivor{}, err
	}
	peeked, err := consensus.Peek(n.offlineConsensus())
	return Survivor{n.id, peeked}, err
}

// Recover makes the stopped node of cfg the only member of its cluster, after the permanent loss of a
// majority. It returns ErrClusterRuns while any other member answers: there is then either a majority,
// or a survivor that may have a newer log.
func Recover(ctx context.Context, cfg Config) (Survivor, error) {
	n, err := openOffline(cfg)
	if err != nil {
		return Survivor{}, err
	}
	peeked, err := consensus.Peek(n.offlineConsensus())
	if err != nil {
		return Survivor{}, err
	}
	var others []backup.Server
	for _, s := range peeked.Servers {
		if s.ID != n.id {
			others = append(others, backup.Server{ID: s.ID, Address: s.Addr, Voter: s.Voter})
		}
	}
	if _, err := n.askEarlier(ctx, others); err != nil {
		return Survivor{}, fmt.Errorf("recover: %w", err)
	}
	me := consensus.Server{ID: n.id, Addr: n.cfg.Advertise}
	offline := n.offlineConsensus()
	offline.FSM = raftfsm.Surviving{FSM: raftfsm.New(raftfsm.Config{})}
	return Survivor{n.id, peeked}, consensus.Recover(offline, []consensus.Server{me})
}
