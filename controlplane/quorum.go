package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/consensus"
	"tarn/controlplane/discard"
	"tarn/controlplane/pair"
	"tarn/internal/loop"
	"tarn/internal/machine"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ErrRestart is returned by Run when the caller must create a new Node and run that.
var ErrRestart = pair.ErrRestart

// ErrRemoved means that the node was removed from its cluster.
var ErrRemoved = consensus.ErrRemoved

// quorum describes this node's dependence on the other Raft members, including the two-server mode. It
// implements api.Quorum.
type quorum struct {
	*pair.Pair
	cfg       Config
	consensus *consensus.Node
	discarded *discard.Store
}

func (n *Node) openQuorum() error {
	store, err := discard.OpenStore(filepath.Join(n.cfg.DataDir, discardedFile))
	if err != nil {
		return err
	}
	p, err := pair.Open(pair.Config{
		Dir: RaftDir(n.cfg.DataDir), ID: n.id, Boot: cmp.Or(n.cfg.Machine, machine.Boot()), Cluster: n.consensus, Ask: n.peers.node, Logger: n.log,
		SignOfLife: n.signs.Of, Discard: func(aside string, saidOff time.Time) error { return n.noteDiscarded(store, aside, saidOff) },
	}, n.goOnAlone)
	n.quorum = &quorum{Pair: p, cfg: n.cfg, consensus: n.consensus, discarded: store}
	return err
}

// node calls GetNode on another node. The error wraps pair.ErrSilent if no response arrives.
func (p *peers) node(ctx context.Context, addr string) (*tarnv1.ControlNode, error) {
	said, err := p.at(addr).GetNode(ctx, &tarnv1.GetNodeRequest{})
	if err != nil && !connect.IsWireError(err) {
		return nil, errors.Join(pair.ErrSilent, err)
	}
	return said, err
}

// Node implements api.Quorum.
func (q *quorum) Node() (*tarnv1.ControlNode, error) {
	servers, err := q.consensus.Servers()
	if err != nil {
		return nil, err
	}
	return &tarnv1.ControlNode{
		Id: q.consensus.ID(), Name: q.cfg.Name, Now: timestamppb.Now(), Members: consensus.Messages(servers), WaitsFor: q.waitsFor(), Other: q.Other(),
		Lease: q.cfg.Lease.times(), Instance: q.consensus.Instance(), OriginalAddress: q.consensus.Original(),
		DiscardedLogIds: q.discarded.IDs(),
	}, nil
}

func (l LeaseConfig) times() *tarnv1.LeaseTimes {
	return &tarnv1.LeaseTimes{
		Duration: durationpb.New(l.Duration), Wait: durationpb.New(l.Wait), Renew: durationpb.New(l.Renew),
		Margin: durationpb.New(l.Margin), Enforcement: durationpb.New(l.Enforcement), Drift: l.Drift,
	}
}

// awaited returns the other server if it was declared off and has no vote again yet, or else nil.
func (q *quorum) awaited() *tarnv1.OtherNode {
	if other := q.Other(); other.GetSaidOffAt() != nil {
		return other
	}
	return nil
}

// voters returns the addresses of the voting members.
func (q *quorum) voters() (all []string) {
	servers, _ := q.consensus.Servers() // fails only while Raft is not running
	for _, s := range servers {
		if s.Voter {
			all = append(all, s.Addr)
		}
	}
	return all
}

// ThirdVote implements api.Quorum. It reports whether the control plane survives the loss of any
// storage host: with three or more voters, or with a single one that does not share a storage host's
// address. A shared loopback address is accepted, since all daemons are on one machine then.
func (q *quorum) ThirdVote(v *raftfsm.View) bool {
	voters := q.voters()
	if len(voters) != 1 || q.Other() != nil {
		return len(voters) >= 3
	}
	own, _, _ := net.SplitHostPort(voters[0])
	for h := range v.Hosts() {
		if slices.Contains(machine.Addresses(h), own) {
			return own == "localhost" || net.ParseIP(own).IsLoopback()
		}
	}
	return true
}

// waitsFor returns a message that says which nodes this one is waiting for and how to proceed, or ""
// if it is not waiting.
func (q *quorum) waitsFor() string {
	leader, _, _ := q.consensus.Leader()
	voters, asked := q.voters(), strings.Join(q.cfg.Join, ", ")
	switch advice := q.Advice(); {
	case q.consensus.Original() != "":
		return fmt.Sprintf("this node is a clone of the one at %s, and stays out of the cluster: `tarn doctor` on its machine says how to go on", q.consensus.Original())
	case advice != "" || leader != "":
		return advice
	case len(voters) > 0:
		return fmt.Sprintf("no node leads: changes wait until %d of the nodes %s run and reach each other. If they are lost for good: `tarn runbook lost-quorum`",
			len(voters)/2+1, strings.Join(voters, ", "))
	case q.cfg.BootstrapExpect > 1:
		return fmt.Sprintf("this node founds a cluster when %d new nodes know each other (bootstrap_expect): start the others; it asks [%s] (join)", q.cfg.BootstrapExpect, asked)
	}
	return fmt.Sprintf("this node has no cluster, and asks [%s] to let it in (join): one of them has to run and have a leader; `tarn doctor` tries them", asked)
}

// logWaiting logs a warning when the node has been waiting for others in two consecutive checks, and
// repeats it every minute.
func (n *Node) logWaiting(ctx context.Context) error {
	const every = 5 * time.Second
	looks := 0
	for range loop.Ticks(ctx, every) {
		text := n.quorum.waitsFor()
		if looks++; text == "" {
			looks = 0
		}
		if looks%int(time.Minute/every) == 2 {
			n.log.Warn("this node waits", "why", text)
		}
	}
	return nil
}
