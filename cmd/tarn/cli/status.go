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

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type statusCmd struct {
	watchFlags
	Stale bool `help:"Let any node answer, even if there is no leader."`
}

func (c *statusCmd) Run(ctx context.Context, a *app) error {
	return a.repeat(ctx, c.watchFlags, a.withHostView(func(ctx context.Context, w io.Writer, api *client.Client) error {
		s, err := c.fetchStatus(ctx, api)
		if err != nil {
			return err
		}
		if a.Output != "table" {
			return a.PrintMachine(w, s)
		}
		return printStatus(ctx, a, w, s)
	}))
}

// fetchStatus returns the cluster's status. If no leader answers in time and a node reports that its
// peer is silent, it fails at once instead of waiting for an election that cannot succeed.
func (c *statusCmd) fetchStatus(ctx context.Context, api *client.Client) (*tarnv1.ClusterStatus, error) {
	req := &tarnv1.GetStatusRequest{Consistency: pageFlags{Stale: c.Stale}.consistency()}
	brief, cancel := context.WithTimeout(ctx, command.LeaderPatience)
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

func printStatus(ctx context.Context, a *app, w io.Writer, s *tarnv1.ClusterStatus) error {
	fmt.Fprintf(w, "cluster %s  leader %s\n", s.GetClusterId(), cmp.Or(s.GetLeaderAddress(), "none"))
	if age := s.GetAge().AsDuration(); age >= time.Second {
		fmt.Fprintf(w, "age       %s: in a large cluster, one status serves all callers for some seconds\n", age.Round(time.Second))
	}
	machines := len(s.GetRaftServers()) > 0 // Raft servers are hidden from project members
	printCounts(ctx, a, w, s, machines)
	if s.GetLeaseWait() != nil {
		fmt.Fprintf(w, "leases    run out at most %s after their last grant\n", s.GetLeaseWait().AsDuration())
	}
	if machines {
		fmt.Fprintf(w, "quorum    %s\n", strings.Join(quorumLines(s), "\n          "))
		printVersions(w, s.GetRaftServers(), a.knownHosts(ctx))
	}
	for _, p := range s.GetProblems() {
		fmt.Fprintf(w, "problem   %s\n", command.Sentence(a.inScope(p)))
	}
	if !machines {
		return nil
	}
	fmt.Fprintln(w)
	nodes := raftView
	nodes.key = []string{"ADDRESS"}
	return nodes.printList(a, w, s.GetRaftServers())
}

func printCounts(ctx context.Context, a *app, w io.Writer, s *tarnv1.ClusterStatus, machines bool) {
	if s.GetLogNotApplied() {
		fmt.Fprintln(w, "shares    unknown: this node has heard no leader since its start")
		return
	}
	if machines {
		fmt.Fprintf(w, "hosts     %d up, %d down, %d disabled\n", s.GetHostsUp(), s.GetHostsDown(), s.GetHostsDisabled())
	}
	fmt.Fprintf(w, "shares    %d, %d not served, %d in error\n", s.GetShares(), s.GetSharesNotServed(), s.GetSharesError())
	fmt.Fprintf(w, "replicas  %d: %d active, %d in_sync, %d out_of_sync, %d in error\n", s.GetReplicas(),
		s.GetReplicasActive(), s.GetReplicasInSync(), s.GetReplicasOutOfSync(), s.GetReplicasError())
	fmt.Fprintf(w, "lag       worst %s, %d beyond their RPO; %d promotions running\n",
		a.worstLag(ctx, s), s.GetMissedRpo(), s.GetPromotionsRunning())
}

// quorumLines describes the consequences of losing each machine.
func quorumLines(s *tarnv1.ClusterStatus) []string {
	voters := slices.DeleteFunc(slices.Clone(s.GetRaftServers()), func(s *tarnv1.RaftServer) bool { return !s.GetVoter() })
	host, _, _ := net.SplitHostPort(s.GetLeaderAddress())
	this, other := cmp.Or(s.GetNode().GetName(), host, "this node"), s.GetNode().GetOther()
	var lines []string
	switch n := len(voters); {
	case n >= 3:
		return []string{fmt.Sprintf("a share is served while %d of the %d control-plane nodes run, or all its copies; failover can be automatic (tarn:auto_failover)", n/2+1, n)}
	case s.GetThirdVote():
		return []string{"if " + this + " stops, nothing can be changed, and a share is served only while all its copies run; three control-plane nodes prevent that"}
	case n == 2 && other != nil:
		const dies = "if %s dies, %s goes on serving its own shares, and takes over the others on `tarn takeover --%[1]s-is-off`"
		lines = []string{fmt.Sprintf(dies, this, other.GetName()), fmt.Sprintf(dies, other.GetName(), this)}
		slices.Sort(lines)
	default:
		lines = []string{"if " + this + " dies, other servers go on serving their own shares, and nothing can be changed or taken over"}
	}
	if n := int(s.GetSharesWithoutCopy()); n > 0 {
		lines = append(lines, command.Plural(n, "share")+" without a copy cannot be taken over")
	}
	if n := int(s.GetShares() - s.GetSharesServedInIsolation()); n > 0 {
		lines = append(lines, command.Plural(n, "share")+" would stop with the control plane: tarn:on_isolation is stop")
	}
	return append(lines, "no automatic failover with fewer than three control-plane nodes; `tarn setup --invite` adds a server or a witness")
}

func (a *app) worstLag(ctx context.Context, s *tarnv1.ClusterStatus) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // there may be no leader
	defer cancel()
	text := "none"
	if s.GetWorstLag() != nil {
		text = durationText(s.GetWorstLag()) + " of " + a.replicaName(ctx, s.GetWorstLagReplicaId())
	}
	if lag := s.GetWorstOffsiteLag(); lag != nil {
		text += " (off-site and local copies: " + durationText(lag) + " of " + a.replicaName(ctx, s.GetWorstOffsiteLagReplicaId()) + ")"
	}
	return text
}
