package api

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/internal/loop"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// core holds the configuration and state that all handlers share.
type core struct {
	Config
	placer *placer
	lives  *observe.Lives
	orders orders
	// deleting is held from the last check of a copy until its deletion is in the log.
	deleting loop.Turn
	// asCaller calls this node's services with the rights of the request in the context.
	asCaller *client.Client
}

// read returns a view of the state. It is linearizable unless the caller asked for a stale read.
func (c *core) read(ctx context.Context, how tarnv1.Consistency) (*raftfsm.View, error) {
	if how == tarnv1.Consistency_CONSISTENCY_STALE {
		if !c.Cluster.HasAppliedLog() {
			return nil, consensus.ErrLogNotApplied
		}
		return c.State.View(), nil
	}
	if _, err := c.Log.ReadIndex(ctx); err != nil {
		return nil, err
	}
	return c.State.View(), nil
}

// getter is a request that reads one record.
type getter interface {
	GetId() string
	GetConsistency() tarnv1.Consistency
}

// readOne returns the record that a request names, if the caller may see it, and the view that has it.
func readOne[T any](ctx context.Context, c *core, req getter, find func(gate.Caller, *raftfsm.View, string) (T, error)) (v *raftfsm.View, record T, err error) {
	if v, err = c.read(ctx, req.GetConsistency()); err == nil {
		record, err = find(gate.From(ctx), v, req.GetId())
	}
	return v, record, err
}

// build is a function that turns a request into a command, given a view of the state.
type build func(*raftfsm.View) (*raftv1.Command, error)

// alreadyDone is the error by which a build function says that the request is already fulfilled. The
// function record turns it into a success that returns the existing record.
type alreadyDone struct{ record proto.Message }

func (*alreadyDone) Error() string { return "exists already" }

// repeatedCreate handles a create request whose id belongs to the existing record old. If the content
// is the same, the request is a retry and it returns alreadyDone. Otherwise the ids collide and it
// returns AlreadyExists.
func repeatedCreate(kind string, old interface {
	proto.Message
	GetId() string
}, same bool) error {
	if !same {
		return &raftfsm.Error{Code: raftfsm.AlreadyExists, Message: fmt.Sprintf("%s %q exists with other content", kind, old.GetId())}
	}
	return &alreadyDone{old}
}

// change builds a command with b, proposes it, and returns the stored record.
//
// It builds on this node's state without a quorum round: on the leader that state is almost always
// current, and the state machine checks again. Only if b refuses does it run a quorum round and call b
// again, to rule out a stale view. If the request's idempotency key has a stored outcome, change
// returns that and does not call b.
func (c *core) change(ctx context.Context, b build) (proto.Message, error) {
	key := gate.NextKey(ctx)
	if first, known := c.outcome(ctx, key); known {
		return unpack(first)
	}
	cmd, err := b(c.State.View())
	if err != nil {
		if _, fresh := c.Log.ReadIndex(ctx); fresh != nil {
			return nil, fresh
		}
		if first, known := c.outcome(ctx, key); known {
			return unpack(first)
		}
		if cmd, err = b(c.State.View()); err != nil {
			return nil, err
		}
	}
	cmd.Key = key
	return c.propose(ctx, cmd)
}

// propose adds the caller to cmd, appends it to the Raft log, and returns the stored record. It sets
// no idempotency key, so a retried request runs twice. Use change where that matters.
func (c *core) propose(ctx context.Context, cmd *raftv1.Command) (proto.Message, error) {
	who := gate.From(ctx)
	cmd.Actor, cmd.RequestId = who.Actor(), who.RequestID
	cmd.Audit = &raftv1.AuditNote{ProjectId: who.Project, Reason: who.Reason}
	res, err := c.Log.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return unpack(res)
}

func unpack(res *raftfsm.Result) (proto.Message, error) {
	if res.Err != nil {
		return nil, res.Err
	}
	return res.Record, nil
}

// record converts the result of a command to the type M. It treats alreadyDone as a success.
func record[M proto.Message](msg proto.Message, err error) (M, error) {
	var none M
	if was, ok := errors.AsType[*alreadyDone](err); ok {
		msg, err = was.record, nil
	}
	if err != nil {
		return none, err
	}
	typed, ok := msg.(M)
	if !ok {
		return none, fmt.Errorf("state answered %T, want %T", msg, none)
	}
	return typed, nil
}

// emptyResponse converts the result of a command that returns no record.
func emptyResponse(_ proto.Message, err error) (*tarnv1.Empty, error) {
	if err != nil {
		return nil, err
	}
	return &tarnv1.Empty{}, nil
}

// idOr returns the id that the caller chose, or a new one if that is empty.
func idOr(given string) string {
	if given != "" {
		return given
	}
	return newID()
}

// newID returns a version 7 UUID.
func newID() string { return uuid.Must(uuid.NewV7()).String() }

func (c *core) outcome(ctx context.Context, key *raftv1.RequestKey) (*raftfsm.Result, bool) {
	return c.State.View().Outcome(gate.From(ctx).Actor(), key)
}

// behind returns nil on a leader that has applied the whole log. On other nodes it returns the error
// that names the leader.
func (c *core) behind() *consensus.NotLeaderError {
	if c.Cluster.IsLeader() {
		return nil
	}
	id, addr, term := c.Cluster.Leader()
	if id == c.NodeID { // this node leads but has not caught up yet
		id, addr = "", ""
	}
	return &consensus.NotLeaderError{LeaderID: id, LeaderAddr: addr, Term: term}
}

// checkLeading returns a NotLeaderError unless this node believes that it leads. It runs no quorum
// round, so use it only where a stale answer is harmless.
func (c *core) checkLeading() error {
	if id, addr, term := c.Cluster.Leader(); id != c.NodeID {
		return &consensus.NotLeaderError{LeaderID: id, LeaderAddr: addr, Term: term}
	}
	return nil
}
