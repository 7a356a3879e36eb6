package problem

import (
	"os"
	"slices"
	"strings"
	"testing"

	"tarn/docs"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func TestEveryKindHasItsAlertAndItsRunbook(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile("../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	rules, runbooks, page := read("metrics/rules/tarn.rules.yml"), strings.Join(docs.Runbooks(), "\n"), read("docs/operate/monitoring.md")
	for number, name := range tarnv1.ProblemKind_name {
		if number != 0 && !slices.ContainsFunc(kinds, func(k Kind) bool { return int32(k.Kind) == number }) {
			t.Errorf("the table lacks %s", name)
		}
	}
	for _, k := range kinds {
		severity := strings.ToLower(strings.TrimPrefix(k.Severity.String(), "SEVERITY_"))
		for want, in := range map[string]string{"alert: " + k.Alert + "\n": rules, "# " + k.Runbook + "\n": runbooks, "| `" + k.Name() + "` | " + severity + " |": page} {
			if !strings.Contains(in, want) {
				t.Errorf("%s: %q is missing", k.Name(), want)
			}
		}
	}
}

func TestManyWarningsHideNothingCritical(t *testing.T) {
	var list List
	for range 1000 {
		list.Add(&tarnv1.Problem{Kind: tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED}, "lags")
	}
	list.Add(&tarnv1.Problem{Kind: tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN}, "down")
	var status tarnv1.ClusterStatus
	list.Fill(&status)
	texts, counts := status.GetProblems(), status.GetProblemCounts()
	if texts[0] != "down" || texts[maxListed] != "and 951 more" || len(status.GetProblemDetails()) != maxListed || counts[1].GetCount() != 1000 {
		t.Errorf("%q, %v", texts, counts)
	}
}

func TestRecoveryAdviceNamesADestination(t *testing.T) {
	if got := recoveryAdvice("tank", "s2"); !strings.Contains(got, "`tarn recover tank --from s2 --to HOST#POOL`") {
		t.Errorf("with a copy: %s", got)
	}
	if got := recoveryAdvice("tank", raftfsm.NoCopyHost); strings.Contains(got, "tarn recover") {
		t.Errorf("without a copy: %s", got)
	}
}
