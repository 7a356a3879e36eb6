package control

import (
	"context"
	"fmt"
	"sync"
	"time"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	"tarn/internal/cause"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// rotationPause is the interval between checks of the members during a rotation. ringPause is the
	// interval otherwise, when the checks only update late members and spread new addresses.
	rotationPause = 500 * time.Millisecond
	ringPause     = 10 * time.Second
	exchangeTime  = 3 * time.Second
)

// answer is a control-plane node's last gossip state, or the error of asking for it.
type answer struct {
	state *tarnv1.GossipState
	err   error
}

// KeyFile implements api.Gossip.
func (n *Node) KeyFile() (first, file []byte) {
	keyring := n.Keyring()
	if len(keyring.Keys) == 0 {
		return nil, nil
	}
	return keyring.Keys[0], keyring.Text()
}

// Orders implements api.Gossip.
func (n *Node) Orders(state *tarnv1.GossipState) *tarnv1.GossipOrders {
	orders := &tarnv1.GossipOrders{Keyring: n.Keyring().Offer(state), Roster: n.roster.listIfChanged(state.GetRosterDigest())}
	if orders.Keyring == nil && orders.Roster == nil {
		return nil
	}
	return orders
}

// Exchange implements api.Gossip.
func (n *Node) Exchange(req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error) {
	if err := n.receiveKeyring(req.GetKeyring()); err != nil {
		return nil, err
	}
	n.roster.follow(req.GetRoster())
	return &tarnv1.ExchangeGossipResponse{State: n.file.State(n.ring), Keyring: n.keyringMessage()}, nil
}

// keyringMessage returns this node's key ring for other control-plane nodes, or nil if it has no keys.
func (n *Node) keyringMessage() *tarnv1.GossipKeyring {
	if have := n.Keyring(); len(have.Keys) > 0 {
		return have.Message()
	}
	return nil
}

// receiveKeyring validates another control-plane node's key ring, and installs it if it is newer.
func (n *Node) receiveKeyring(said *tarnv1.GossipKeyring) error {
	if len(said.GetKeys()) == 0 {
		return nil
	}
	theirs, err := gossip.KeyringOf(said)
	if err == nil {
		n.take(theirs)
	}
	return err
}

// take installs keyring if it is newer, and reports whether it did. A failure is logged, and also appears in this
// node's gossip state.
func (n *Node) take(keyring gossip.Keyring) bool {
	before := n.file.Problem()
	taken, err := n.file.Take(keyring)
	if err != nil && before == nil {
		n.cfg.Ring.Logger.Warn("newer keys of the gossip ring could not be taken", "number", keyring.Number, "err", err)
	}
	return taken
}

// Rotate implements api.Gossip.
func (n *Node) Rotate(ctx context.Context, by string) error {
	n.begin.Lock()
	defer n.begin.Unlock()
	have := n.Keyring()
	switch {
	case len(have.Keys) == 0:
		return refusedRotation("this cluster has no gossip key: `tarn setup --gossip` on each machine makes a ring")
	case have.Phase != gossip.PhaseSettled:
		n.wake()
		return nil // A rotation is in progress already.
	}
	if err := n.cfg.Confirm(ctx); err != nil {
		return err
	}
	n.ask(ctx)
	if n.Keyring().NewerThan(have) {
		return nil // An earlier leader has begun a rotation.
	}
	// Every control-plane node has to confirm each step, since any may lead the next.
	for _, m := range n.controlMembers(have) {
		if m.GetError() != "" {
			return refusedRotation("control-plane node %s: %s; start it, or remove it with `tarn operator raft remove`", m.GetId(), m.GetError())
		}
	}
	next, err := have.Begin(newKey())
	if err == nil {
		next.Begun = gossip.BegunBy(by, time.Now())
		_, err = n.file.Take(next)
	}
	if err != nil {
		return refusedRotation("%v", err)
	}
	n.wake()
	return nil
}

func refusedRotation(format string, args ...any) error {
	return &raftfsm.Error{Code: raftfsm.FailedPrecondition, Reason: cause.Misconfigured, Message: fmt.Sprintf(format, args...)}
}

func (n *Node) wake() { loop.Wake(n.kick) }

// rotate runs for one term. It periodically checks all members, and advances a key rotation when all
// required members have confirmed its current step.
func (n *Node) rotate(ctx context.Context) error {
	n.mu.Lock()
	n.answers = map[string]answer{}
	n.mu.Unlock()
	for ctx.Err() == nil {
		n.ask(ctx)
		n.offerKeys(ctx)
		pause := ringPause
		if now := n.Keys(); now.GetPhase() != tarnv1.GossipPhase_GOSSIP_PHASE_SETTLED || len(now.GetWaitsFor()) > 0 {
			pause = rotationPause
			n.step(ctx, now)
		}
		select {
		case <-time.After(pause):
		case <-n.kick:
		case <-ctx.Done():
		}
	}
	return nil
}

// step advances the rotation if no confirmation is outstanding. It first verifies that this node still
// leads, because a deposed leader does not know which hosts are up.
func (n *Node) step(ctx context.Context, now *tarnv1.GossipKeys) {
	have := n.Keyring()
	if have.Phase == gossip.PhaseSettled || have.Number != now.GetNumber() || len(now.GetWaitsFor()) > 0 || n.cfg.Confirm(ctx) != nil {
		return
	}
	if n.take(have.Next()) {
		n.wake() // distribute the new key ring at once
	}
}

// ask exchanges keys and addresses with all other control-plane nodes.
func (n *Node) ask(ctx context.Context) {
	servers, err := n.cfg.Servers()
	if err != nil {
		return
	}
	n.roster.setMembers(servers)
	n.roster.setAddress(n.cfg.Self.ID, n.file.State(n.ring).GetAddress())
	req := &tarnv1.ExchangeGossipRequest{Id: n.cfg.Self.ID, Roster: n.roster.list(), Keyring: n.keyringMessage()}
	var asking sync.WaitGroup
	for _, s := range servers {
		if s.ID == n.cfg.Self.ID {
			continue
		}
		asking.Go(func() {
			a := n.askOne(ctx, s, req)
			n.mu.Lock()
			defer n.mu.Unlock()
			n.answers[s.ID] = a
		})
	}
	asking.Wait()
}

func (n *Node) askOne(ctx context.Context, s consensus.Server, req *tarnv1.ExchangeGossipRequest) answer {
	ctx, cancel := context.WithTimeout(ctx, exchangeTime)
	defer cancel()
	res, err := n.cfg.Exchange(ctx, s.Addr, req)
	if err != nil {
		return answer{err: err}
	}
	n.roster.setAddress(s.ID, res.GetState().GetAddress())
	// A former leader may have a newer key ring.
	return answer{state: res.GetState(), err: n.receiveKeyring(res.GetKeyring())}
}
