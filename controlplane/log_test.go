package controlplane

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/consensus"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// overtaken is a log that leads term 3 but stores under the term it is told.
type overtaken struct {
	fsm    *raftfsm.FSM
	stored uint64
	index  uint64
	last   []byte
}

func (l *overtaken) ID() string                                { return "n" }
func (l *overtaken) LeadTerm(context.Context) (uint64, error)  { return 3, nil }
func (l *overtaken) ReadIndex(context.Context) (uint64, error) { return l.index, nil }

func (l *overtaken) Propose(_ context.Context, data []byte) (any, uint64, error) {
	l.index++
	l.last = data
	return l.fsm.Apply(&raft.Log{Index: l.index, Term: l.stored, Data: data}), l.index, nil
}

// raisedState returns the state of a log whose first entry has raised its version.
func raisedState(t *testing.T) *raftfsm.FSM {
	g := newGated(nil)
	if err := g.open(t.Context(), g.propose); err != nil {
		t.Fatal(err)
	}
	return g.fsm
}

// TestLeadershipLostWhileWaiting: the author hears that the outcome is unknown, the
// state is as before, and the same command may be repeated.
func TestLeadershipLostWhileWaiting(t *testing.T) {
	fsm := raisedState(t)
	node := &overtaken{fsm: fsm, index: 1, stored: 4}
	counts := map[string]int{}
	log := &commandLog{node: node, gate: newVersionGate(fsm), counted: func(_, result string) { counts[result]++ }}
	cmd := &raftv1.Command{Verb: &raftv1.Command_InitCluster{InitCluster: &raftv1.InitCluster{ClusterId: "c"}}}
	_, err := log.Propose(t.Context(), proto.CloneOf(cmd))
	if !errors.Is(err, consensus.ErrUnknownOutcome) || fsm.View().ClusterID() != "" {
		t.Errorf("stored under another term: %v, cluster %q", err, fsm.View().ClusterID())
	}
	node.stored = 3
	res, err := log.Propose(t.Context(), cmd)
	if err != nil || res.Err != nil || fsm.View().ClusterID() != "c" {
		t.Errorf("repeated: %+v, %v", res, err)
	}
	if cmd.GetProposerTerm() != 3 || cmd.GetProposerId() != "n" {
		t.Errorf("stamped %q in term %d", cmd.GetProposerId(), cmd.GetProposerTerm())
	}
	if counts["unknown"] != 1 || counts["applied"] != 1 {
		t.Errorf("counted %v", counts)
	}
}

func TestRepetitionIsCountedAsOne(t *testing.T) {
	fsm := raisedState(t)
	node := &overtaken{fsm: fsm, index: 1, stored: 3}
	counts := map[string]int{}
	log := &commandLog{node: node, gate: newVersionGate(fsm), counted: func(_, result string) { counts[result]++ }}
	send := func() *raftfsm.Result {
		cmd := &raftv1.Command{Verb: &raftv1.Command_PutQuota{PutQuota: &raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{ProjectId: "p", Limits: map[string]int64{"shares": 1}}}}}
		cmd.Key = &raftv1.RequestKey{Key: "k"}
		res, err := log.Propose(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	send()
	if !send().Repeated || counts["repeated"] != 1 {
		t.Errorf("counted %v", counts)
	}
}

// TestOlderNodeStoresTheBytesThatANewerOneHashes: it cannot sort a map in a field that it does not know.
func TestOlderNodeStoresTheBytesThatANewerOneHashes(t *testing.T) {
	fsm := raisedState(t)
	node := &overtaken{fsm: fsm, index: 1, stored: 3}
	log := &commandLog{node: node, gate: newVersionGate(fsm), counted: func(_, _ string) {}}
	record := &tarnv1.DiscardedRecord{UnstatedLosses: map[string]*tarnv1.Loss{}}
	for i := range 20 {
		record.UnstatedLosses[strconv.Itoa(i)] = &tarnv1.Loss{}
	}
	batch := &raftv1.Transitions{Messages: []*tarnv1.UserMessage{{Id: "m", Discarded: record}}}
	if _, err := log.Propose(t.Context(), &raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: batch}}); err != nil {
		t.Fatal(err)
	}
	hashed, err := proto.MarshalOptions{Deterministic: true}.Marshal(record)
	if err != nil || !bytes.Contains(node.last, hashed) {
		t.Errorf("the entry has the map in another order than the hash (%v)", err)
	}
}
