package problem

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// maxListed is the maximum number of problems that a status describes. Further ones are only counted.
const maxListed = 50

// List collects problems. The zero value is empty.
type List struct {
	listed map[tarnv1.ProblemKind][]*tarnv1.Problem
}

// Add formats the text of p and stores it. All sets its severity and runbook.
func (l *List) Add(p *tarnv1.Problem, format string, args ...any) {
	if l.listed == nil {
		l.listed = map[tarnv1.ProblemKind][]*tarnv1.Problem{}
	}
	p.Text = fmt.Sprintf(format, args...)
	l.listed[p.GetKind()] = append(l.listed[p.GetKind()], p)
}

// All returns the stored problems with their severities and runbooks, the most important first.
func (l *List) All() (all []*tarnv1.Problem) {
	for _, k := range kinds {
		for _, p := range l.listed[k.Kind] {
			p.Severity, p.Runbook = k.Severity, k.Runbook
			all = append(all, p)
		}
	}
	return all
}

// Fill adds the stored problems, the most important first, and the counts of all problems to out.
func (l *List) Fill(out *tarnv1.ClusterStatus) {
	for _, k := range kinds {
		if n := len(l.listed[k.Kind]); n > 0 {
			out.ProblemCounts = append(out.ProblemCounts, &tarnv1.ProblemCount{Kind: k.Kind, Severity: k.Severity, Count: int32(n)})
		}
	}
	all := l.All()
	for _, p := range all[:min(len(all), maxListed)] {
		out.ProblemDetails, out.Problems = append(out.ProblemDetails, p), append(out.Problems, p.GetText())
	}
	if more := len(all) - len(out.GetProblems()); more > 0 {
		out.Problems = append(out.Problems, fmt.Sprintf("and %d more", more))
	}
}
