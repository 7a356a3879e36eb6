package controlplane

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"tarn/controlplane/api"
	"tarn/controlplane/notify"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func (n *Node) notifyConfig() notify.Config {
	sender := notify.Sender{RootMail: notify.RootMail{Socket: n.cfg.MailSocket, Program: notify.Sendmail}}
	return notify.Config{
		Cluster: n.services.ClusterID, Node: n.services.NodeName, View: n.fsm.View, Send: sender.Send, Logger: n.log,
		TellsRoot: n.cfg.MailSocket != "",
		// Within twice the TTL, a new leader has either heard from a host or declared it down.
		Hold: cmp.Or(n.cfg.NotifyAfter, max(30*time.Second, 2*n.cfg.Hosts.TTL)),
	}
}

// notifyAsLeader announces the cluster's problems and failovers, and sends heartbeats, until ctx ends.
func (n *Node) notifyAsLeader(ctx context.Context) error {
	cfg := n.notifyConfig()
	known := n.soft.Since(time.Now())
	cfg.Problems = func(ctx context.Context, v *raftfsm.View) ([]*tarnv1.Problem, error) {
		if since := n.soft.Since(time.Now()); !since.Equal(known) {
			known = since
			return nil, errors.New("the hosts' reports were forgotten")
		}
		if _, err := n.commands.ReadIndex(ctx); err != nil {
			return nil, err
		}
		return api.AllProblems(n.services, v), nil
	}
	return notify.Lead(ctx, cfg, func(ctx context.Context, o *raftv1.Outbox) error {
		return n.decide(ctx, &raftv1.Command{Verb: &raftv1.Command_PutOutbox{PutOutbox: o}})
	})
}

// notifyWithoutLeader announces that this node has no leader, and that it has one again, until ctx ends.
func (n *Node) notifyWithoutLeader(ctx context.Context) error {
	cfg := n.notifyConfig()
	cfg.Problems = func(_ context.Context, v *raftfsm.View) ([]*tarnv1.Problem, error) {
		return api.LeaderProblems(n.services, v), nil
	}
	return notify.WatchLeader(ctx, cfg, filepath.Join(n.cfg.DataDir, "notifications"), func() bool { return n.ready() == nil })
}
