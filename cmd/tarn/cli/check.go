package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// checkCmd is a plugin for Nagios and Icinga, and a command for cron.
type checkCmd struct {
	Timeout time.Duration `help:"How long the whole check may take." default:"8s"`
}

// verdict is an exit code of the Monitoring Plugins' guidelines.
type verdict int

const (
	checkOK verdict = iota
	checkWarning
	checkCritical
	checkUnknown
)

func (v verdict) String() string { return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[v] }

// Error implements error: a verdict other than OK ends the command, and is printed already.
func (v verdict) Error() string { return v.String() }

// Run opens the client itself, since a missing configuration is a verdict too.
func (c *checkCmd) Run(ctx context.Context, a *app) error {
	s, err := c.ask(ctx, a)
	if err != nil {
		return a.unknown(err)
	}
	v := judge(s)
	switch {
	case a.Output != "table":
		err = printMachine(a, a.stdout, s)
	case !a.Quiet || v != checkOK:
		printCheck(a.stdout, v, s)
	}
	if err != nil {
		return a.unknown(err)
	}
	if v == checkOK {
		return nil
	}
	return v
}

func (a *app) unknown(err error) error {
	fmt.Fprintf(a.stdout, "TARN UNKNOWN - %s\n", pluginText(sentence(err)))
	return checkUnknown
}

// ask gives the leader half of the time. Then any node may say that none leads.
func (c *checkCmd) ask(ctx context.Context, a *app) (*tarnv1.ClusterStatus, error) {
	api, err := a.client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	brief, cancel := context.WithTimeout(ctx, c.Timeout/2)
	defer cancel()
	s, err := api.Operator.GetStatus(brief, &tarnv1.GetStatusRequest{})
	if exitCode(err) != exitUnavailable {
		return s, err
	}
	s, failed := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	if failed != nil || judge(s) != checkCritical { // a follower's good news are not enough
		return nil, fmt.Errorf("no leader answers within %s: %w", c.Timeout, cmp.Or(failed, err))
	}
	return s, nil
}

// judge also goes by the counts, which is all that a node of an older version says.
func judge(s *tarnv1.ClusterStatus) verdict {
	switch {
	case countOf(s, tarnv1.Severity_SEVERITY_CRITICAL) > 0, s.GetLeaderId() == "",
		s.GetSharesNotServed()+s.GetSharesError()+s.GetReplicasError()+s.GetHostsDown() > 0:
		return checkCritical
	case len(s.GetProblems()) > 0:
		return checkWarning
	}
	return checkOK
}

func countOf(s *tarnv1.ClusterStatus, severity tarnv1.Severity) (n int32) {
	for _, c := range s.GetProblemCounts() {
		if c.GetSeverity() == severity {
			n += c.GetCount()
		}
	}
	return n
}

func printCheck(w io.Writer, v verdict, s *tarnv1.ClusterStatus) {
	summary := fmt.Sprintf("%s, worst lag %s", counted(int(s.GetShares()), "share"), shortDuration(s.GetWorstLag().AsDuration()))
	if len(s.GetProblems()) > 0 {
		summary = pluginText(s.GetProblems()[0])
	}
	fmt.Fprintf(w, "TARN %s - %s | critical=%d;;0;0 warning=%d;0;;0 shares=%d;;;0 not_served=%d;;0;0 without_copy=%d;;;0 missed_rpo=%d;0;;0 worst_lag=%.3fs;;;0 hosts_down=%d;;0;0\n",
		v.String(), summary, countOf(s, tarnv1.Severity_SEVERITY_CRITICAL), countOf(s, tarnv1.Severity_SEVERITY_WARNING), s.GetShares(), s.GetSharesNotServed(),
		s.GetSharesWithoutCopy(), s.GetMissedRpo(), s.GetWorstLag().AsDuration().Seconds(), s.GetHostsDown())
	for _, p := range s.GetProblemDetails() {
		fmt.Fprintf(w, "%s %s: %s\n  next: %s\n", enumText(p.GetSeverity()), enumText(p.GetKind()), pluginText(p.GetText()), pluginText(p.GetCommand()))
	}
	for _, text := range s.GetProblems()[len(s.GetProblemDetails()):] {
		fmt.Fprintln(w, pluginText(text))
	}
}

// pluginText is one line without the bar, at which performance data begin.
func pluginText(text string) string { return strings.ReplaceAll(printable(text), "|", "¦") }
