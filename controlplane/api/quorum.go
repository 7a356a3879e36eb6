package api

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Quorum describes this node's dependence on the other control-plane nodes. Package pair documents the
// methods that have no comment here.
type Quorum interface {
	// Node describes this node.
	Node() (*tarnv1.ControlNode, error)
	// ThirdVote reports whether the control plane keeps its quorum after the loss of any one storage
	// host.
	ThirdVote(*raftfsm.View) bool
	TakeOver(ctx context.Context, off []string) error
	CheckTakeOver(ctx context.Context, off []string) error
	Unsure() bool
	Advice() string
	Excludes(id string) bool
	Forget(id string) error
	CheckArrival(session string, restarted bool, recorded func(id string) bool) error
	// ExchangeDiscarded forgets the node's discarded logs that are recorded, and returns the others.
	ExchangeDiscarded(recorded []string) ([]*tarnv1.DiscardedLog, error)
}

// GetNode implements tarnv1connect.OperatorServiceHandler, on any node.
func (s *operators) GetNode(ctx context.Context, req *tarnv1.GetNodeRequest) (*tarnv1.ControlNode, error) {
	node, err := s.Quorum.Node()
	if err != nil {
		return nil, err
	}
	s.Gossip.Reach(ctx, req.GetReachIds(), node)
	for _, id := range req.GetReachIds() {
		host, _ := s.State.View().Host(id)
		address := host.GetAddress()
		for _, m := range node.GetMembers() {
			if m.GetId() == id {
				address = m.GetAddress()
			}
		}
		if address != "" && !s.takesConnections(ctx, address) {
			node.Unreached = append(node.Unreached, address)
		}
	}
	return node, nil
}

func (c *core) takesConnections(ctx context.Context, address string) bool {
	conn, err := c.Dial.Within(ctx, 2*time.Second, "tcp", address)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
}

// TakeOver implements tarnv1connect.OperatorServiceHandler, on any node.
func (s *operators) TakeOver(ctx context.Context, req *tarnv1.TakeOverRequest) (*tarnv1.ControlNode, error) {
	return s.takeOver(ctx, req, s.Quorum.TakeOver)
}

// CheckTakeOver implements tarnv1connect.OperatorServiceHandler, on any node.
func (s *operators) CheckTakeOver(ctx context.Context, req *tarnv1.TakeOverRequest) (*tarnv1.ControlNode, error) {
	return s.takeOver(ctx, req, s.Quorum.CheckTakeOver)
}

// takeOver calls do unless a server that is said to be off accepts connections.
func (s *operators) takeOver(ctx context.Context, req *tarnv1.TakeOverRequest, do func(context.Context, []string) error) (*tarnv1.ControlNode, error) {
	node, err := s.Quorum.Node()
	if err != nil {
		return nil, err
	}
	var open []port
	if !req.GetIgnoreOpenPort() {
		open = s.openPorts(ctx, portsSaidOff(s.State.View(), node, req.GetOff()))
	}
	if len(open) > 0 {
		if other := node.GetOther(); open[0].id == other.GetId() && !other.GetSilent() {
			return node, nil // the caller sees that the other node answers
		}
		return nil, notOff(open[0])
	}
	if err := do(ctx, req.GetOff()); err != nil {
		return nil, err
	}
	return s.Quorum.Node()
}

// proveLeadership returns nil if a quorum round confirms that this node leads, and no takeover by the
// other server can have replaced this cluster.
func (c *core) proveLeadership(ctx context.Context) error {
	if c.Quorum.Unsure() {
		return connect.NewError(connect.CodeUnavailable, errors.New(c.Quorum.Advice()))
	}
	_, err := c.Log.ReadIndex(ctx)
	return err
}

// ExchangeDiscardedLogs implements tarnv1connect.OperatorServiceHandler, on any node.
func (s *operators) ExchangeDiscardedLogs(
	_ context.Context, req *tarnv1.ExchangeDiscardedLogsRequest,
) (*tarnv1.ExchangeDiscardedLogsResponse, error) {
	logs, err := s.Quorum.ExchangeDiscarded(req.GetRecordedIds())
	if err != nil {
		return nil, err
	}
	return &tarnv1.ExchangeDiscardedLogsResponse{Logs: logs}, nil
}

// restartTime is the longest silence of an agent that counts as its restart. Such an agent does not wait for its silent
// node: this server was on meanwhile, so the other has not taken over, and the former agent has waited for earlier denials.
const restartTime = 15 * time.Second

// checkArrival lets a new agent on the other of two servers wait until this log has the denials that its server knows of.
func (c *core) checkArrival(h *tarnv1.Host) error {
	v := c.State.View()
	stored, known := v.Host(h.GetId())
	if !known || stored.GetSessionId() == h.GetSessionId() {
		return nil
	}
	node, err := c.Quorum.Node()
	if err != nil || node.GetOther() == nil || !isOn(h, node.GetOther()) {
		return err
	}
	recorded := func(id string) bool {
		_, exists := v.Message(id)
		return exists
	}
	seen, heard := c.Soft.Host(h.GetId())
	if err := c.Quorum.CheckArrival(h.GetSessionId(), heard && seen.Full && time.Since(seen.At) < restartTime, recorded); err != nil {
		return connect.NewError(connect.CodeUnavailable, err)
	}
	return nil
}
