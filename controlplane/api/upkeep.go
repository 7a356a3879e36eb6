package api

import (
	"time"

	"tarn/controlplane/problem"
)

// Upkeep has a node's settings and knowledge about things that end or decay. The zero value turns those checks off.
type Upkeep struct {
	// Address is the node's own, as host:port.
	Address string
	// RenewEnded and ScrubWithin are the settings hosts.renew_ended and hosts.scrub_within.
	RenewEnded, ScrubWithin time.Duration
	// Own describes this node. Others describes the other members, on the leader.
	Own    func() problem.NodeUpkeep
	Others func() []problem.NodeUpkeep
}

func (u Upkeep) own() problem.NodeUpkeep {
	if u.Own == nil {
		return problem.NodeUpkeep{}
	}
	return u.Own()
}

func (u Upkeep) nodes() []problem.NodeUpkeep {
	if u.Others == nil {
		return nil
	}
	return append([]problem.NodeUpkeep{u.own()}, u.Others()...)
}

// versionOf returns the release that a node runs, or "" if this node does not know it.
func (c *core) versionOf(nodeID string) string {
	if nodeID == c.NodeID {
		return c.Version
	}
	if c.Upkeep.Others == nil {
		return ""
	}
	return problem.FindNode(c.Upkeep.Others(), nodeID).Version
}
