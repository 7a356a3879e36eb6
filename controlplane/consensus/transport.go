package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// newNetworkTransport returns raft's transport without pipelining. In raft 1.8.0 a pipeline can
// deadlock when a follower refuses an entry. That follower then gets heartbeats but no entries, and
// the leader never finishes its shutdown (raft#612).
func newNetworkTransport(stream raft.StreamLayer, logger hclog.Logger) *raft.NetworkTransport {
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                  stream,
		MaxPool:                 3,
		MaxRPCsInFlight:         1,
		Timeout:                 10 * time.Second,
		Logger:                  logger,
		MsgpackUseNewTimeFormat: true,
	})
}

// transport wraps raft's NetworkTransport with four changes.
//
// It disables the heartbeat fast path. On that path, a newer term makes raft 1.8.0 change term and
// state concurrently with the leader loop, which can store an entry under a term that this node never
// won (raft#695).
//
// It records when each acknowledged request was sent. raft's VerifyLeader counts any response that
// arrives after the call, even to a request sent long before, although that follower may since have
// voted for another server.
//
// It holds back requests that repeat the last one; see rests.
//
// It sends nothing for the clone of a running server; see ownership.
type transport struct {
	*raft.NetworkTransport
	acks  *ackTable
	moves *moves
	rests *rests
	own   *ownership
}

// SetHeartbeatHandler ignores the handler, so that heartbeats are queued like all other RPCs.
func (t transport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntries implements raft.Transport, and records the acknowledgement.
func (t transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.own.check(); err != nil {
		return err
	}
	t.rests.wait(id, req)
	began := t.acks.begin()
	err := t.NetworkTransport.AppendEntries(id, t.moves.address(id, target), req, resp)
	t.rests.sent(id, req, err == nil && resp.Success)
	if err == nil && resp.Term == req.Term {
		t.acks.record(id, ack{term: req.Term, began: began, lastLog: resp.LastLog, at: time.Now()})
	}
	return err
}

// ack is the newest proof that a follower was in a term.
type ack struct {
	term    uint64
	began   uint64 // when the request was sent, by ackTable.begin
	lastLog uint64 // follower's last log index at that time
	at      time.Time
}

// ackTable holds the newest ack of each follower.
type ackTable struct {
	changed signal

	mu    sync.Mutex
	clock uint64
	peers map[raft.ServerID]ack
}

func newAckTable() *ackTable { return &ackTable{peers: map[raft.ServerID]ack{}} }

// begin advances the table's logical clock and returns its new value.
func (t *ackTable) begin() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clock++
	return t.clock
}

func (t *ackTable) record(id raft.ServerID, a ack) {
	t.mu.Lock()
	if old := t.peers[id]; a.term > old.term || a.began > old.began {
		t.peers[id] = a
	}
	t.mu.Unlock()
	t.changed.fire()
}

func (t *ackTable) last(id raft.ServerID) ack {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[id]
}

// quorum reports whether a majority of the voters, including self, has acknowledged term in requests
// sent after the logical time start.
func (t *ackTable) quorum(servers []raft.Server, self raft.ServerID, term, start uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	voters, with := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if a := t.peers[s.ID]; s.ID == self || a.term == term && a.began > start {
			with++
		}
	}
	return with > voters/2
}
