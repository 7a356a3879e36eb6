package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type statusCmd struct {
	watchFlags
	Stale bool `help:"Ask any node, even without a leader."`
}

func (c *statusCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		s, err := c.ask(ctx, api)
		if err != nil {
			return err
		}
		if a.Output != "table" {
			return printMachine(a, w, s)
		}
		return printStatus(a, w, s)
	})
}

// leaderPatience is how long a leader is looked for before a node is asked why there is none.
const leaderPatience = 4 * time.Second

// ask returns the status. It does not wait for an election that cannot be won.
func (c *statusCmd) ask(ctx context.Context, api *client.Client) (*tarnv1.ClusterStatus, error) {
	req := &tarnv1.GetStatusRequest{Consistency: pageFlags{Stale: c.Stale}.consistency()}
	brief, cancel := context.WithTimeout(ctx, leaderPatience)
	defer cancel()
	s, err := api.Operator.GetStatus(brief, req)
	if err == nil || brief.Err() == nil {
		return s, err
	}
	if node := anyNode(ctx, api); node.GetOther().GetSilent() && node.GetWaitsFor() != "" {
		return nil, fail(exitUnavailable, "%s", node.GetWaitsFor())
	}
	return api.Operator.GetStatus(ctx, req)
}

// anyNode is what some node says of itself; nil if none answers, or the caller is no operator.
func anyNode(ctx context.Context, api *client.Client) *tarnv1.ControlNode {
	ctx, cancel := context.WithTimeout(ctx, 2*leaderPatience)
	defer cancel()
	s, _ := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return s.GetNode()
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
		fmt.Fprintf(w, "quorum    %s\n", strings.Join(quorumLines(s), "\n          "))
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

// quorumLines say what the loss of each machine would mean.
func quorumLines(s *tarnv1.ClusterStatus) []string {
	voters := slices.DeleteFunc(slices.Clone(s.GetRaftServers()), func(s *tarnv1.RaftServer) bool { return !s.GetVoter() })
	host, _, _ := net.SplitHostPort(s.GetLeaderAddress())
	this, other := cmp.Or(s.GetNode().GetName(), host, "this node"), s.GetNode().GetOther()
	var lines []string
	switch n := len(voters); {
	case n >= 3:
		return []string{fmt.Sprintf("shares are served while %d of the %d control-plane nodes run; failover can be automatic (tarn:auto_failover)", n/2+1, n)}
	case s.GetThirdVote():
		return []string{"if " + this + " stops, active replicas stop serving within seconds; three control-plane nodes prevent that, and so does tarn:on_isolation=serve"}
	case n == 2 && other != nil:
		const dies = "if %s dies, %s goes on serving its own shares, and takes over the others on `tarn takeover --%[1]s-is-off`"
		lines = []string{fmt.Sprintf(dies, this, other.GetName()), fmt.Sprintf(dies, other.GetName(), this)}
		slices.Sort(lines)
	default:
		lines = []string{"if " + this + " dies, other servers go on serving their own shares, and nothing can be changed or taken over"}
	}
	if n := int(s.GetSharesWithoutCopy()); n > 0 {
		lines = append(lines, counted(n, "share")+" without a copy cannot be taken over")
	}
	if n := int(s.GetShares() - s.GetSharesServedInIsolation()); n > 0 {
		lines = append(lines, counted(n, "share")+" would stop with the control plane: tarn:on_isolation is stop, or the agent is of an older version")
	}
	return append(lines, "no automatic failover with fewer than three control-plane nodes; `tarn setup --invite` adds a server or a witness")
}

func worstLag(s *tarnv1.ClusterStatus) string {
	if s.GetWorstLag() == nil {
		return "none"
	}
	return durationText(s.GetWorstLag()) + " of " + s.GetWorstLagReplicaId()
}
