package problem

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// maxListed is the maximum number of problems that a status describes. Further ones are only counted.
const maxListed = 50

// List collects problems. The zero value is empty.
type List struct {
	// Unlimited makes Add store every problem, for All.
	Unlimited bool
	listed    map[tarnv1.ProblemKind][]*tarnv1.Problem
	counts    map[tarnv1.ProblemKind]int32
}

// Add counts p and, unless maxListed problems of its kind are already stored, formats its text and
// stores it. Fill sets its severity and runbook.
func (l *List) Add(p *tarnv1.Problem, format string, args ...any) {
	if l.counts == nil {
		l.listed, l.counts = map[tarnv1.ProblemKind][]*tarnv1.Problem{}, map[tarnv1.ProblemKind]int32{}
	}
	if l.counts[p.GetKind()]++; l.counts[p.GetKind()] <= maxListed || l.Unlimited {
		p.Text = fmt.Sprintf(format, args...)
		l.listed[p.GetKind()] = append(l.listed[p.GetKind()], p)
	}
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
	total := 0
	for _, k := range kinds {
		if l.counts[k.Kind] == 0 {
			continue
		}
		total += int(l.counts[k.Kind])
		out.ProblemCounts = append(out.ProblemCounts, &tarnv1.ProblemCount{Kind: k.Kind, Severity: k.Severity, Count: l.counts[k.Kind]})
	}
	all := l.All()
	for _, p := range all[:min(len(all), maxListed)] {
		out.ProblemDetails, out.Problems = append(out.ProblemDetails, p), append(out.Problems, p.GetText())
	}
	if more := total - len(out.GetProblems()); more > 0 {
		out.Problems = append(out.Problems, fmt.Sprintf("and %d more", more))
	}
}
