package controlplane

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/audit"
	"tarn/controlplane/consensus"
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// proposals is the part of consensus.Node that commands go through.
type proposals interface {
	ID() string
	LeadTerm(ctx context.Context) (uint64, error)
	Propose(ctx context.Context, data []byte) (answer any, index uint64, err error)
	ReadIndex(ctx context.Context) (uint64, error)
}

// commandLog encodes commands as Raft log entries, proposes them and returns their results. The API
// and the leader's loops propose through it.
type commandLog struct {
	node proposals
	gate *versionGate
	// counted is called with each proposal's verb and result, for metrics.
	counted func(verb, result string)
}

// Propose stamps the command with the time, this node's id and its current term as leader, commits it,
// and returns the state machine's result. If the entry is stored under another term (it waited inside
// raft while leadership was lost and regained, or raft#695), the state machine ignores it. Propose
// then returns ErrUnknownOutcome, because a log with such entries may yet be replaced by another.
func (l *commandLog) Propose(ctx context.Context, cmd *raftv1.Command) (*raftfsm.Result, error) {
	term, err := l.node.LeadTerm(ctx)
	if err != nil {
		return nil, err
	}
	if err := l.gate.pass(ctx, cmd); err != nil {
		return nil, err
	}
	cmd.ProposedAt = timestamppb.New(time.Now())
	cmd.ProposerId, cmd.ProposerTerm = l.node.ID(), term
	if cmd.GetActor() == "" {
		cmd.Actor = "leader"
	}
	cmd.Audit = audit.Note(cmd)
	verb := verbOf(cmd)
	// An older node stores a field that it does not know as it comes, and its hash has to equal that of a newer one.
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(cmd)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	answer, _, err := l.node.Propose(ctx, data)
	if err != nil {
		l.counted(verb, "unknown")
		return nil, err
	}
	result, ok := answer.(*raftfsm.Result)
	if !ok {
		return nil, fmt.Errorf("state machine answered %T", answer)
	}
	if result.OtherTerm {
		l.counted(verb, "unknown")
		return nil, fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, result.Err)
	}
	switch {
	case result.Repeated:
		l.counted(verb, "repeated")
	case result.Err != nil:
		l.counted(verb, "refused")
	default:
		l.counted(verb, "applied")
	}
	return result, nil
}

// ReadIndex calls consensus.Node.ReadIndex.
func (l *commandLog) ReadIndex(ctx context.Context) (uint64, error) { return l.node.ReadIndex(ctx) }

// verbOf returns the name of the command's verb, as a metric label of bounded cardinality.
func verbOf(cmd *raftv1.Command) string {
	m := cmd.ProtoReflect()
	if field := m.WhichOneof(m.Descriptor().Oneofs().ByName("verb")); field != nil {
		return string(field.Name())
	}
	return "none"
}
