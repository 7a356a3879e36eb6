package controlplane

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/consensus"
	"tarn/controlplane/discard"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

const (
	// discardedFile, in the data directory, is the file of the discard.Store.
	discardedFile = "discarded-decisions"
	// The leader looks for discarded logs every discardedEvery, and gives a node discardedTime to send them.
	discardedEvery    = 250 * time.Millisecond
	discardedTime     = 30 * time.Second
	maxDiscardedBytes = 256 << 20
)

// recoverAlone makes this node the only member of its stopped log, and returns the state at the log's end.
func (n *Node) recoverAlone() (*raftfsm.View, error) {
	offline, state := n.offlineConsensus(), raftfsm.New(raftfsm.Config{})
	offline.FSM = state
	err := consensus.Recover(offline, []consensus.Server{{ID: n.id, Addr: n.cfg.Advertise}})
	return state.View(), err
}

// goOnAlone prepares the stopped log for a takeover.
func (n *Node) goOnAlone() error {
	fork, err := n.recoverAlone()
	if err != nil {
		return err
	}
	if err := discard.SaveFork(RaftDir(n.cfg.DataDir), fork); err != nil { // that must not prevent a takeover
		n.log.Warn("if the other server takes over too, not all decisions of this one can be named", "err", err)
	}
	return nil
}

// noteDiscarded stores the decisions of the stopped log since its takeover, before it is moved to aside.
func (n *Node) noteDiscarded(store *discard.Store, aside string, saidOff time.Time) error {
	last, err := n.recoverAlone()
	if err != nil {
		return err
	}
	fork, err := discard.LoadFork(RaftDir(n.cfg.DataDir))
	if err != nil {
		n.log.Warn("the state at the takeover is unknown, so not all discarded decisions can be named", "err", err)
	}
	log := discard.Compare(fork, last)
	log.Server, log.Directory, log.TakenOverAt = cmp.Or(n.cfg.Name, n.cfg.Advertise), aside, timestamppb.New(saidOff)
	return store.Add(log)
}

// ExchangeDiscarded implements api.Quorum.
func (q *quorum) ExchangeDiscarded(recorded []string) ([]*tarnv1.DiscardedLog, error) {
	return q.discarded.Exchange(recorded)
}

// exchangeDiscarded calls ExchangeDiscardedLogs on another node.
func (p *peers) exchangeDiscarded(ctx context.Context, addr string, recorded []string) ([]*tarnv1.DiscardedLog, error) {
	ctx, cancel := context.WithTimeout(ctx, discardedTime)
	defer cancel()
	other := tarnv1connect.NewOperatorServiceClient(&http.Client{Transport: p.transport}, "https://"+addr,
		connect.WithReadMaxBytes(maxDiscardedBytes))
	answer, err := other.ExchangeDiscardedLogs(ctx, &tarnv1.ExchangeDiscardedLogsRequest{RecordedIds: recorded})
	return answer.GetLogs(), err
}

// recordDiscardedLogs takes up the discarded logs of this node and the other one of a pair, during one term.
func (n *Node) recordDiscardedLogs(ctx context.Context) error {
	leader := discard.Leader{View: n.fsm.View, Decide: n.decide}
	failures := 0
	for range loop.Ticks(ctx, discardedEvery) {
		err := recordAll(ctx, leader, n.quorum.ExchangeDiscarded)
		if len(n.quorum.OthersDiscarded()) > 0 {
			err = errors.Join(err, recordAll(ctx, leader, func(recorded []string) ([]*tarnv1.DiscardedLog, error) {
				return n.peers.exchangeDiscarded(ctx, n.quorum.OthersAddress(), recorded)
			}))
		}
		if err = errors.Join(err, leader.StateLosses(ctx)); err == nil || ctx.Err() != nil {
			failures = 0
			continue
		}
		n.log.Warn("the decisions of a discarded log are not recorded yet", "err", err)
		_ = loop.Backoff(ctx, failures) // the loop ends with ctx
		failures++
	}
	return nil
}

// recordAll records the discarded logs of one node, which then forgets them.
func recordAll(ctx context.Context, leader discard.Leader, exchange func(recorded []string) ([]*tarnv1.DiscardedLog, error)) error {
	logs, err := exchange(nil)
	for _, log := range logs {
		if err = leader.Record(ctx, log); err == nil {
			_, err = exchange([]string{log.GetId()})
		}
		if err != nil {
			break
		}
	}
	return err
}
