package controlplane

import (
	"cmp"
	"context"
	"errors"
	"time"

	"tarn/internal/loop"
	"tarn/internal/release"
	"tarn/raftfsm"
)

const oldNodeCheck = 500 * time.Millisecond

// refuseOldNodes returns an error, which ends this node, if its cluster still runs with a node from before
// release.Oldest. The log is unchanged then, so the former release can go on. A stored version is no reason to end, and
// neither is an old node that the log has left behind.
func (n *Node) refuseOldNodes(ctx context.Context) error {
	for range loop.Ticks(ctx, oldNodeCheck) {
		versionIsKnown := n.consensus.HearsLeader() && n.consensus.HasAppliedLog()
		if n.fsm.View().CommandVersion() >= raftfsm.OldestVersion {
			return nil
		}
		if !versionIsKnown {
			continue
		}
		_, _, err := n.gate.common(ctx)
		if old, is := errors.AsType[*oldMemberError](err); is {
			return errors.New(release.Refusal(n.nameAt(ctx, old.addr)))
		}
	}
	return nil
}

// nameAt returns the name of the node at addr, or else addr.
func (n *Node) nameAt(ctx context.Context, addr string) string {
	ctx, cancel := context.WithTimeout(ctx, askVersion)
	defer cancel()
	said, _ := n.peers.node(ctx, addr)
	return cmp.Or(said.GetName(), addr)
}
