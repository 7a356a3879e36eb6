package apitest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/audit"
	"tarn/controlplane/consensus"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Log is the Raft log of a single node without a network: it applies each proposal at once.
type Log struct {
	mu       sync.Mutex
	fsm      *raftfsm.FSM
	index    uint64
	follower bool  // answer as a follower would
	fail     error // answer of the next proposals
}

// LeaderAddr is the address that the server names as the leader's. It is never dialled.
const LeaderAddr = "192.0.2.1:7400"

// Propose applies cmd at once. It implements api.Log.
func (d *Log) Propose(_ context.Context, cmd *raftv1.Command) (*raftfsm.Result, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.refusal(); err != nil {
		return nil, err
	}
	cmd.ProposedAt, cmd.Audit = timestamppb.Now(), audit.Note(cmd)
	data, err := proto.Marshal(cmd)
	if err != nil {
		return nil, err
	}
	d.index++
	res := d.fsm.Apply(&raft.Log{Index: d.index, Term: 1, Type: raft.LogCommand, Data: data}).(*raftfsm.Result)
	return res, d.fail
}

func (d *Log) refusal() error {
	if d.follower {
		return &consensus.NotLeaderError{LeaderID: "other", LeaderAddr: LeaderAddr, Term: 3}
	}
	return nil
}

// ReadIndex implements api.Log.
func (d *Log) ReadIndex(context.Context) (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.index, d.refusal()
}

// FailWith makes further proposals return err after they have been applied. Nil ends that.
func (d *Log) FailWith(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fail = err
}

// BecomeFollower makes the log refuse proposals and reads as a follower would.
func (d *Log) BecomeFollower() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.follower = true
}

// SetIndex sets the index of the last entry, for a test that has replaced the state.
func (d *Log) SetIndex(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.index = index
}

// Proposals returns the number of commands applied so far.
func (d *Log) Proposals() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.index
}

// members is a cluster of one.
type members struct {
	id string
	// deposed says that another node leads.
	deposed *atomic.Bool
	cutOff  *atomic.Bool
}

func (m members) Leader() (string, string, uint64) {
	if m.deposed.Load() {
		return "another", LeaderAddr, 2
	}
	return m.id, LeaderAddr, 1
}
func (m members) IsLeader() bool { return !m.deposed.Load() }

// HearsLeader implements api.Cluster.
func (m members) HearsLeader() bool { return !m.cutOff.Load() }

// HasAppliedLog implements api.Cluster.
func (members) HasAppliedLog() bool { return true }

func (m members) Servers() ([]consensus.Server, error) {
	return []consensus.Server{{ID: m.id, Addr: LeaderAddr, Voter: true}}, nil
}
func (m members) Stats() consensus.Stats                          { return consensus.Stats{LeaderID: m.id} }
func (m members) AddServer(context.Context, string, string) error { return nil }
func (m members) RemoveServer(context.Context, string) error      { return nil }
func (m members) HandleJoin(context.Context, consensus.JoinRequest) (consensus.JoinAnswer, error) {
	return consensus.JoinAnswer{Status: consensus.JoinDone}, nil
}

// ringOfTests is a gossip ring with a key and no members.
type ringOfTests struct{}

const ringKey = "01234567890123456789012345678901"

func (ringOfTests) KeyFile() (first, file []byte)                        { return []byte(ringKey), []byte("# a file\n") }
func (ringOfTests) Orders(*tarnv1.GossipState) *tarnv1.GossipOrders      { return &tarnv1.GossipOrders{} }
func (ringOfTests) Rotate(context.Context, string) error                 { return nil }
func (ringOfTests) Keys() *tarnv1.GossipKeys                             { return &tarnv1.GossipKeys{Number: 4} }
func (ringOfTests) Reach(context.Context, []string, *tarnv1.ControlNode) {}
func (ringOfTests) Exchange(*tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error) {
	return &tarnv1.ExchangeGossipResponse{}, nil
}

// threeVotes is the quorum of a node that is not one of two.
type threeVotes struct{}

func (threeVotes) Node() (*tarnv1.ControlNode, error)            { return &tarnv1.ControlNode{}, nil }
func (threeVotes) ThirdVote(*raftfsm.View) bool                  { return true }
func (threeVotes) TakeOver(context.Context, []string) error      { return nil }
func (threeVotes) CheckTakeOver(context.Context, []string) error { return nil }
func (threeVotes) Unsure() bool                                  { return false }
func (threeVotes) Advice() string                                { return "" }
func (threeVotes) Excludes(string) bool                          { return false }
func (threeVotes) Forget(string) error                           { return nil }

func (threeVotes) CheckArrival(string, bool, func(string) bool) error         { return nil }
func (threeVotes) ExchangeDiscarded([]string) ([]*tarnv1.DiscardedLog, error) { return nil, nil }

// Auditor is an audit file in memory that can be made to fail like a full disk.
type Auditor struct {
	mu      sync.Mutex
	full    bool
	entries []audit.Entry
}

func (m *Auditor) add(kind string, e audit.Entry) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return errors.New("no space left on device: canary")
	}
	e.Kind = kind
	m.entries = append(m.entries, e)
	return nil
}

// Intend implements gate.Auditor.
func (m *Auditor) Intend(e audit.Entry) error { return m.add(audit.KindIntent, e) }

// Denied implements gate.Auditor.
func (m *Auditor) Denied(e audit.Entry) error { return m.add(audit.KindDenied, e) }

// SetFull makes further writes fail, or succeed again.
func (m *Auditor) SetFull(full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

// Take returns the entries written since its last call.
func (m *Auditor) Take() []audit.Entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := m.entries
	m.entries = nil
	return out
}
