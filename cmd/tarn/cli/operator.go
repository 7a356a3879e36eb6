package cli

import (
	"context"
	"slices"

	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type operatorCmd struct {
	Raft  raftCmd         `cmd:"" help:"Members of the control plane's Raft cluster."`
	Token tokenCmd        `cmd:"" help:"Join tokens."`
	State local.BackupCmd `cmd:"" name:"snapshot" help:"Save, inspect and restore control-plane backups."`
	Audit auditCmd        `cmd:"" help:"The cluster's audit log."`

	Gossip gossipCmd `cmd:"" help:"The encryption key of the gossip ring."`
}

type raftCmd struct {
	List   raftList   `cmd:"" help:"List Raft servers."`
	Add    raftAdd    `cmd:"" help:"Add a Raft server. It becomes a voter when it has caught up."`
	Remove raftRemove `cmd:"" help:"Remove a Raft server."`

	Recover local.RaftRecoverCmd `cmd:"" help:"Rebuild the cluster from one stopped, surviving node after the majority is permanently lost."`
}

var raftView = view[*tarnv1.RaftServer]{
	id: (*tarnv1.RaftServer).GetId,
	list: []column[*tarnv1.RaftServer]{
		{"ID", (*tarnv1.RaftServer).GetId},
		{"ADDRESS", (*tarnv1.RaftServer).GetAddress},
		{"ROLE", raftRole},
		{"LAST CONTACT", func(s *tarnv1.RaftServer) string { return durationText(s.GetLastContact()) }},
	},
}

func raftRole(s *tarnv1.RaftServer) string {
	switch {
	case s.GetLeader():
		return "leader"
	case s.GetVoter():
		return "voter"
	}
	return "non-voter"
}

type raftList struct{ watchFlags }

func (c *raftList) Run(ctx context.Context, a *app, api *client.Client) error {
	return raftView.watchList(ctx, a, c.watchFlags, func(ctx context.Context) ([]*tarnv1.RaftServer, error) {
		answer, err := api.Operator.ListRaftServers(ctx, &tarnv1.ListRaftServersRequest{})
		return answer.GetServers(), err
	})
}

type raftAdd struct {
	ID      string `arg:"" help:"Id of the Raft server, from its data directory."`
	Address string `arg:"" help:"Address of the Raft server, as host:port."`
}

func (c *raftAdd) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.AddRaftServer(ctx, &tarnv1.AddRaftServerRequest{Id: c.ID, Address: c.Address})
	if err != nil {
		return err
	}
	return raftView.printList(a, a.stdout, answer.GetServers())
}

type raftRemove struct {
	ID string `arg:"" help:"Address or id of the Raft server."`
}

func (c *raftRemove) Run(ctx context.Context, a *app, api *client.Client) error {
	if _, isID := asID(c.ID); !isID {
		s, _ := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{}) // the removal reports a failure
		if i := slices.IndexFunc(s.GetRaftServers(), func(n *tarnv1.RaftServer) bool { return n.GetAddress() == c.ID }); i >= 0 {
			c.ID = s.GetRaftServers()[i].GetId()
		}
	}
	answer, err := api.Operator.RemoveRaftServer(ctx, &tarnv1.RemoveRaftServerRequest{Id: c.ID})
	if err != nil {
		return err
	}
	return raftView.printList(a, a.stdout, answer.GetServers())
}
