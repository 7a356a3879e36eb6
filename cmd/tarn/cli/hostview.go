package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// hostPatience is how long a command waits for the cluster before it answers from a storage host without a leader.
	hostPatience = 3500 * time.Millisecond
	// nodePatience is how long it then waits for the answer of any node.
	nodePatience = 700 * time.Millisecond
	// withoutLeader is the next step on such a host.
	withoutLeader = "start the control-plane nodes, or repair the network; if most of them are lost for good: tarn runbook lost-quorum"
)

// leaderless returns the view of this machine's agent if that reaches no leader, and otherwise nil. Another client.toml
// than that of the machine may be of another cluster.
func (a *app) leaderless() *hostparts.LocalView {
	if path := a.configPath(); path != install.ClientFile && (a.Config != "" || install.Exists(path)) {
		return nil
	}
	cfg, err := conf.Load(install.AgentFile)
	if err != nil {
		return nil
	}
	view, err := hostparts.ReadLocalView(cfg.Defaults())
	if err != nil || view.WithoutLeader == 0 {
		return nil
	}
	return &view
}

// unlessLeaderless calls ask, and ends it after hostPatience if this machine's agent reaches no leader either. It
// returns the agent's view in that case.
func (a *app) unlessLeaderless(ctx context.Context, ask func(context.Context) error) (*hostparts.LocalView, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var late atomic.Pointer[hostparts.LocalView]
	defer time.AfterFunc(hostPatience, func() {
		if late.Store(a.leaderless()); late.Load() != nil {
			cancel()
		}
	}).Stop()
	err := ask(ctx)
	if view := late.Load(); view != nil {
		return view, err
	}
	if err != nil && a.api != nil && command.ExitCode(err) != exitUnavailable {
		return nil, err
	}
	return a.leaderless(), err
}

// withHostView returns a render function that adds the view of a storage host without a leader to the output of render.
func (a *app) withHostView(render func(context.Context, io.Writer, *client.Client) error) func(context.Context, io.Writer) error {
	return func(ctx context.Context, w io.Writer) error {
		view, err := a.unlessLeaderless(ctx, func(ctx context.Context) error {
			api, err := a.client()
			if err != nil {
				return err
			}
			return render(ctx, w, api)
		})
		if view == nil {
			return err
		}
		if !a.ForPeople() {
			w = a.stderr
		}
		printHostView(w, view)
		if cause, ok := install.LocalCause(); ok {
			return fail(exitUnavailable, "%s", cause.Text).next("%s", cause.Fix)
		} else if err == nil {
			return nil
		}
		if waits := a.anyStatus(ctx).GetNode().GetWaitsFor(); waits != "" {
			return fail(exitUnavailable, "%s", waits)
		}
		return fail(exitUnavailable, "no leader answers").next(withoutLeader)
	}
}

// anyStatus returns the status as any node knows it, or nil.
func (a *app) anyStatus(ctx context.Context) *tarnv1.ClusterStatus {
	if a.api == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	s, _ := a.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return s
}

func printHostView(w io.Writer, v *hostparts.LocalView) {
	fmt.Fprintln(w, hostSummary(v))
	for _, c := range v.Closings {
		fmt.Fprintln(w, command.Printable(closingText(c.Dataset, c.At, c.Error)))
	}
	if len(v.Shares) == 0 {
		return
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "SHARE\tDATASET\tSERVED")
	for _, s := range v.Shares {
		fmt.Fprintf(table, "%s\t%s\t%s\n", command.Printable(s.Name), s.Dataset, command.Sentence(servedBy(s)))
	}
	_ = table.Flush()
}

func hostSummary(v *hostparts.LocalView) string {
	served := slices.DeleteFunc(slices.Clone(v.Shares), isStopped)
	return fmt.Sprintf("host %s has had no leader for %s, and serves %d of %s; copies here: %d, backups: %d. ",
		v.Host, command.ShortDuration(v.WithoutLeader.Round(time.Second)), len(served), command.Plural(len(v.Shares), "share"), v.Copies, v.Backups) +
		"Other hosts refuse it after " + command.LocalTime(v.CertificateEnds) + ", unless a leader renews its certificate."
}

// closingText describes the fence of a writable mount that the host had no right to. failure is its error, or "".
func closingText(dataset string, at time.Time, failure string) string {
	if failure != "" {
		return dataset + " is mounted writable without a right, and may take writes: " + failure + "; see `tarn runbook TarnFenceFailed`"
	}
	return dataset + " was mounted writable without a right. tarn unmounted it at " + command.LocalTime(at) + "; to read it, mount it with `-o ro`."
}

func servedBy(s hostparts.LocalShare) string {
	switch s.Right {
	case hostparts.ByLease:
		return "yes, by the leader's last lease"
	case hostparts.ByPledges:
		return "yes, by the pledges of its copies"
	case hostparts.Standing:
		return "yes, by a standing right"
	}
	return "no: " + whyStopped(s)
}

func whyStopped(s hostparts.LocalShare) string {
	switch {
	case s.Error != "":
		return s.Error + "; see `tarn doctor`"
	case s.Pledgeable:
		return "a copy gives no pledge; start its host, or see `tarn runbook lost-quorum`"
	}
	return "it needs a leader; see `tarn runbook lost-quorum`"
}

// addHostView adds the problems of a storage host without a leader to the status that a node gave, which may be nil.
func addHostView(s *tarnv1.ClusterStatus, v *hostparts.LocalView) *tarnv1.ClusterStatus {
	const severity = tarnv1.Severity_SEVERITY_CRITICAL
	if s == nil {
		s = &tarnv1.ClusterStatus{}
	} else if s.GetNode().GetOther().GetSilent() && verdictOf(s) == checkWarning && !slices.ContainsFunc(v.Shares, isStopped) {
		return s // one of two servers is in maintenance
	}
	s.Shares = max(s.GetShares(), int32(len(v.Shares))) // a node that has just started has applied nothing
	add := func(kind tarnv1.ProblemKind, runbook, text string) {
		s.Problems = slices.Insert(s.Problems, len(s.ProblemDetails), text)
		s.ProblemDetails = append(s.ProblemDetails, &tarnv1.Problem{Kind: kind, Severity: severity, Text: text, Command: "tarn runbook " + runbook, Runbook: runbook})
		s.ProblemCounts = append(s.ProblemCounts, &tarnv1.ProblemCount{Kind: kind, Severity: severity, Count: 1})
	}
	if cause, ok := install.LocalCause(); ok { // the other server would advise a takeover from this one
		s.Problems, s.ProblemDetails, s.ProblemCounts = nil, nil, nil
		add(tarnv1.ProblemKind_PROBLEM_KIND_NO_LEADER, "TarnHostWithoutLeader", cause.Text+"; next: "+cause.Fix)
	}
	add(tarnv1.ProblemKind_PROBLEM_KIND_HOST_WITHOUT_LEADER, "TarnHostWithoutLeader", hostSummary(v))
	for _, c := range v.Closings {
		if c.Error != "" {
			add(tarnv1.ProblemKind_PROBLEM_KIND_FENCE_FAILED, "TarnFenceFailed", closingText(c.Dataset, c.At, c.Error))
		}
	}
	for _, share := range v.Shares {
		if isStopped(share) {
			s.SharesNotServed++
			add(tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, "lost-quorum", "share "+share.Name+" is not served: "+whyStopped(share))
		}
	}
	return s
}

func isStopped(s hostparts.LocalShare) bool { return s.Right == hostparts.Stopped }
