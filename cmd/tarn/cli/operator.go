package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type operatorCmd struct {
	Raft  raftCmd  `cmd:"" help:"Members of the control plane's Raft cluster."`
	Token tokenCmd `cmd:"" help:"Join tokens."`
	State stateCmd `cmd:"" name:"snapshot" help:"Backups of the control plane's state."`
	Audit auditCmd `cmd:"" help:"The cluster's audit log."`

	Gossip gossipCmd `cmd:"" help:"The key of the gossip ring."`
}

type raftCmd struct {
	List   raftList   `cmd:"" help:"List Raft servers."`
	Add    raftAdd    `cmd:"" help:"Add a server; it becomes a voter when it has caught up."`
	Remove raftRemove `cmd:"" help:"Remove a server."`

	Recover raftRecover `cmd:"" help:"Go on from one stopped survivor when the majority is lost for good."`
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
	ID      string `arg:"" help:"The server's id, from its data directory."`
	Address string `arg:"" help:"host:port."`
}

func (c *raftAdd) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.AddRaftServer(ctx, &tarnv1.AddRaftServerRequest{Id: c.ID, Address: c.Address})
	if err != nil {
		return err
	}
	return raftView.printList(a, a.stdout, answer.GetServers())
}

type raftRemove struct {
	ID string `arg:"" help:"The server's id."`
}

func (c *raftRemove) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.RemoveRaftServer(ctx, &tarnv1.RemoveRaftServerRequest{Id: c.ID})
	if err != nil {
		return err
	}
	return raftView.printList(a, a.stdout, answer.GetServers())
}

type statusCmd struct {
	watchFlags
	Stale bool `help:"Ask any node, even without a leader."`
}

func (c *statusCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		s, err := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: pageFlags{Stale: c.Stale}.consistency()})
		if err != nil {
			return err
		}
		if a.Output != "table" {
			return printMachine(a, w, s)
		}
		return printStatus(a, w, s)
	})
}

func printStatus(a *app, w io.Writer, s *tarnv1.ClusterStatus) error {
	fmt.Fprintf(w, "cluster %s  leader %s  term %d  index %d\n",
		s.GetClusterId(), cmp.Or(s.GetLeaderAddress(), "none"), s.GetTerm(), s.GetAppliedIndex())
	machines := len(s.GetRaftServers()) > 0 // people of a project see none
	if machines {
		fmt.Fprintf(w, "hosts     %d up, %d down, %d disabled\n", s.GetHostsUp(), s.GetHostsDown(), s.GetHostsDisabled())
	}
	fmt.Fprintf(w, "shares    %d, %d not served; by status %d available, %d in error\n", s.GetShares(), s.GetSharesNotServed(), s.GetSharesAvailable(), s.GetSharesError())
	fmt.Fprintf(w, "replicas  %d: %d active, %d in_sync, %d out_of_sync, %d in error\n", s.GetReplicas(),
		s.GetReplicasActive(), s.GetReplicasInSync(), s.GetReplicasOutOfSync(), s.GetReplicasError())
	fmt.Fprintf(w, "lag       worst %s, %d beyond their RPO; %d promotions running\n",
		worstLag(s), s.GetMissedRpo(), s.GetPromotionsRunning())
	if s.GetLeaseWait() != nil {
		fmt.Fprintf(w, "leases    run out at most %s after their last grant\n", s.GetLeaseWait().AsDuration())
	}
	if machines {
		fmt.Fprintf(w, "quorum    %s\n", quorumText(s.GetRaftServers()))
	}
	for _, p := range s.GetProblems() {
		fmt.Fprintf(w, "problem   %s\n", printable(p))
	}
	if !machines {
		return nil
	}
	fmt.Fprintln(w)
	return raftView.printList(a, w, s.GetRaftServers())
}

// quorumText says what the loss of control-plane nodes would mean.
func quorumText(servers []*tarnv1.RaftServer) string {
	var voters []string
	for _, s := range servers {
		if s.GetVoter() {
			voters = append(voters, s.GetAddress())
		}
	}
	if len(voters) >= 3 {
		return fmt.Sprintf("shares are served while %d of the %d control-plane nodes run", len(voters)/2+1, len(voters))
	}
	return "if " + strings.Join(voters, " or ") + " stops, every active replica stops serving within seconds; three control-plane nodes prevent that"
}

func worstLag(s *tarnv1.ClusterStatus) string {
	if s.GetWorstLag() == nil {
		return "none"
	}
	return durationText(s.GetWorstLag()) + " of " + s.GetWorstLagReplicaId()
}
