package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
)

// Timeouts are Raft's timing settings. Zero fields take the defaults.
//
// Heartbeats wait for the follower's log to be synced, so
// these must be generous against the slowest fsync of the Raft volume.
type Timeouts struct {
	// Heartbeat is how long a follower waits for its leader before it asks for
	// votes. Default 3 s; a cluster on one machine does well with 1 s.
	Heartbeat time.Duration
	// Election is how long a candidate waits for votes. Default: Heartbeat; never less.
	Election time.Duration
	// Lease is how long a leader may be without contact to a majority before it steps down. Default:
	// Heartbeat; never more. No read and no lease grant depends on it.
	Lease time.Duration
	// Store is how long a write to the log may take before the node stops with ErrStoreStuck
	// (raft#503). Default 10 s.
	Store time.Duration
	// Promote is how long a joined server must have been caught up without a
	// break before it gets a vote. Default 10 s.
	Promote time.Duration
	// Join is the mean pause between two rounds of join requests. Default 500 ms.
	Join time.Duration
}

func (t Timeouts) withDefaults() Timeouts {
	fill := func(d *time.Duration, def time.Duration) {
		*d = cmp.Or(*d, def)
	}
	fill(&t.Heartbeat, 3*time.Second)
	fill(&t.Election, t.Heartbeat)
	fill(&t.Lease, t.Heartbeat)
	fill(&t.Store, 10*time.Second)
	fill(&t.Promote, 10*time.Second)
	fill(&t.Join, 500*time.Millisecond)
	return t
}

// Config configures a Node. ID, Dir, Stream, FSM and Logger are required.
type Config struct {
	// ID is this server's permanent identity: the result of ServerID(Dir), which is also the UUID in
	// the node's certificate.
	ID string
	// Dir holds the log and the snapshots. Only one process may use it at a time.
	Dir string
	// Stream carries Raft's connections. Its Addr is the address other nodes
	// use. Run closes it.
	Stream raft.StreamLayer
	// FSM is the state machine, which is called from a single goroutine. It may implement
	// raft.BatchingFSM.
	FSM raft.FSM
	// VerifySnapshot checks a snapshot's content, at startup and once an hour. For corruption its
	// error must wrap ErrTorn, so that an older snapshot can be tried; any other error stops the node.
	// If it is nil, only raft's checksum is verified.
	VerifySnapshot func(io.Reader) error
	// Lead runs the leader's tasks. It is called after each election won, once all earlier committed
	// entries are applied, with a context that ends with the leadership of term. It must return when
	// that context ends, because the next term is not served before. After an error it is called again
	// a second later, if the term still lasts; after nil it is not.
	Lead func(ctx context.Context, term uint64) error
	// Peers reaches other nodes. Required with Join or BootstrapExpect above 1.
	Peers Peers
	// Join holds addresses of other control-plane nodes; one is enough.
	Join []string
	// BootstrapExpect is the number of empty servers, up to 9, that bootstrap a new cluster together.
	// With 0 this node never bootstraps, and with 1 it does so alone. A node that has a log, or finds
	// a cluster, ignores it.
	BootstrapExpect int
	Timeouts        Timeouts
	// TrailingLogs is how many entries stay in the log after a snapshot, so that
	// a follower that was away catches up without one. Default 50,000.
	TrailingLogs uint64
	// SnapshotThreshold is how many new entries trigger a snapshot. Default 16,384.
	SnapshotThreshold uint64
	Logger            *slog.Logger
	// Awaited reports whether a server that is currently no member will be added again. Such a server
	// is not told that it was removed. May be nil.
	Awaited func(id string) bool
	// Admits returns an error to refuse a new server. May be nil.
	Admits func(id string) error
	// MayVote is asked before every vote is given, and any error withholds the vote. An error that wraps
	// ErrTooOld also makes AddServer refuse the server. May be nil.
	MayVote func(ctx context.Context, s Server) error
	// HandOver makes a leader transfer its leadership before it stops.
	HandOver bool
}

const maxExpect = 9

func (c Config) check() error {
	switch {
	case c.ID == "" || c.Dir == "":
		return errors.New("consensus config: ID and Dir are required")
	case c.Stream == nil || c.FSM == nil || c.Logger == nil:
		return errors.New("consensus config: Stream, FSM and Logger are required")
	case c.BootstrapExpect < 0 || c.BootstrapExpect > maxExpect:
		return fmt.Errorf("consensus config: bootstrap expect is %d, want 0 to %d", c.BootstrapExpect, maxExpect)
	case c.BootstrapExpect == 1 && len(c.Join) > 0:
		return errors.New("consensus config: bootstrap expect 1 makes a cluster of one and cannot join another")
	case c.Peers == nil && (len(c.Join) > 0 || c.BootstrapExpect > 1):
		return errors.New("consensus config: Peers is required to join")
	}
	return raft.ValidateConfig(c.raftConfig())
}

func (c Config) withDefaults() Config {
	c.Timeouts = c.Timeouts.withDefaults()
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 50_000)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 16_384)
	return c
}

func (c Config) raftConfig() *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.ID)
	rc.HeartbeatTimeout = c.Timeouts.Heartbeat
	rc.ElectionTimeout = c.Timeouts.Election
	rc.LeaderLeaseTimeout = c.Timeouts.Lease
	rc.TrailingLogs = c.TrailingLogs
	rc.SnapshotThreshold = c.SnapshotThreshold
	// With batching, one fsync covers all proposals that arrived during the previous one.
	rc.MaxAppendEntries = 512
	rc.BatchApplyCh = true
	// runMembership stops a removed server. raft's own shutdown on removal gives no way to wait for
	// its goroutines before the store is closed.
	rc.ShutdownOnRemove = false
	rc.NoLegacyTelemetry = true
	rc.Logger = raftLogger(c.Logger)
	return rc
}
