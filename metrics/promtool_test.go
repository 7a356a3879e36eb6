package metrics

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"sigs.k8s.io/yaml"

	"tarn/internal/testenv"
)

// promtool runs Prometheus' promtool in dir, and fails the test if it reports an error.
func promtool(t *testing.T, dir, stdin string, args ...string) {
	t.Helper()
	testenv.Programs(t, "promtool")
	cmd := exec.CommandContext(t.Context(), "promtool", args...)
	cmd.Dir, cmd.Stdin = dir, strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func exposition(t *testing.T, reg prometheus.Gatherer) string {
	t.Helper()
	rec := httptest.NewRecorder()
	Handler(reg).ServeHTTP(rec, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if rec.Code != http.StatusOK {
		t.Fatalf("scrape answered %d: %s", rec.Code, rec.Body)
	}
	return rec.Body.String()
}

func TestPromtoolAcceptsEveryMetric(t *testing.T) {
	for name, reg := range map[string]prometheus.Gatherer{"controlplane": filled(t), "agent": filledAgent(t)} {
		t.Run(name, func(t *testing.T) { promtool(t, ".", exposition(t, reg), "check", "metrics") })
	}
}

func TestPromtoolAcceptsTheRules(t *testing.T) {
	promtool(t, "rules", "", "check", "rules", "tarn.rules.yml")
}

func TestRulesFireWhenTheyShould(t *testing.T) {
	tests, err := filepath.Glob("rules/*_test.yml")
	if err != nil || len(tests) == 0 {
		t.Fatalf("no rule tests: %v", err)
	}
	for _, file := range tests {
		t.Run(filepath.Base(file), func(t *testing.T) { promtool(t, "rules", "", "test", "rules", filepath.Base(file)) })
	}
}

// known are the names of both processes, of the rules' own records, and of
// Prometheus itself.
func known(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{"up": true, "ALERTS": true}
	for _, reg := range []prometheus.Gatherer{filled(t), filledAgent(t)} {
		families, err := reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			names[f.GetName()] = true
		}
	}
	for _, r := range rules(t) {
		if r.Record != "" {
			names[r.Record] = true
		}
	}
	return names
}

type rule struct{ Record, Alert, Expr string }

func rules(t *testing.T) []rule {
	t.Helper()
	data, err := os.ReadFile("rules/tarn.rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Groups []struct{ Rules []rule } }
	if err := yaml.Unmarshal(data, &file); err != nil {
		t.Fatal(err)
	}
	var all []rule
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	return all
}

var metricName = regexp.MustCompile(`\b(?:\w+:tarn|tarn|go|process)_[a-z0-9_:]+|\bup\b|ALERTS`)

// check reports names in expr that no registry holds.
func check(t *testing.T, where, expr string, names map[string]bool) {
	t.Helper()
	found := metricName.FindAllString(expr, -1)
	if len(found) == 0 {
		t.Errorf("%s: no metric in %q", where, expr)
	}
	for _, name := range found {
		base := name
		for _, suffix := range []string{"_bucket", "_sum", "_count"} {
			base = strings.TrimSuffix(base, suffix)
		}
		if !names[name] && !names[base] {
			t.Errorf("%s uses %s, which no registry holds", where, name)
		}
	}
}

func TestRulesUseOnlyOurNames(t *testing.T) {
	names := known(t)
	for _, r := range rules(t) {
		check(t, r.Alert+r.Record, r.Expr, names)
	}
}

// An aggregation or a join without the label would let a healthy cluster hide the alerts of another.
func TestRulesKeepClustersApart(t *testing.T) {
	mixes := regexp.MustCompile(`\b(by|on) \([^c]|\b(sum|min|max|avg|count|group|topk|scalar|absent) ?\(`)
	for _, r := range rules(t) {
		expr := strings.Replace(r.Expr, "or on () vector(0)", "", 1) // for a Prometheus without any cluster
		if found := mixes.FindString(expr); found != "" {
			t.Errorf("%s mixes clusters at %q", r.Alert+r.Record, found)
		}
	}
}

func TestEveryAlertIsTested(t *testing.T) {
	files, err := filepath.Glob("rules/*_test.yml")
	if err != nil {
		t.Fatal(err)
	}
	var tests string
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		tests += string(data)
	}
	for _, r := range rules(t) {
		if r.Alert != "" && !strings.Contains(tests, "alertname: "+r.Alert+"\n") {
			t.Errorf("alert %s has no test in which it fires", r.Alert)
		}
	}
}

func TestDashboardUsesOnlyOurNames(t *testing.T) {
	names := known(t)
	for _, board := range dashboards(t) {
		checkPanels(t, board, names)
	}
}

func checkPanels(t *testing.T, board dashboard, names map[string]bool) {
	t.Helper()
	var ids []int
	for _, p := range board.Panels {
		if slices.Contains(ids, p.ID) {
			t.Errorf("panel id %d is taken twice", p.ID)
		}
		ids = append(ids, p.ID)
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("panel %q shows nothing", p.Title)
		}
		for _, target := range p.Targets {
			check(t, p.Title, target.Expr, names)
			if regexp.MustCompile(`\[(\d+s|[1-3]m)\]`).MatchString(target.Expr) {
				t.Errorf("panel %q has too few samples at a scrape a minute: %s", p.Title, target.Expr)
			}
		}
	}
}

// What only the leader knows is shown as unknown without one, and not as 0.
func TestDashboardIsNotGreenWithoutALeader(t *testing.T) {
	data, err := os.ReadFile("dashboards/tarn.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Panels []struct {
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(data, &board); err != nil {
		t.Fatal(err)
	}
	var checks []any
	for _, p := range board.Panels[1:7] {
		for at, want := range map[string]int{"0m": 0, "1m": -1} {
			expr := strings.NewReplacer("$share", ".*", "$cluster", "").Replace(p.Targets[0].Expr)
			checks = append(checks, map[string]any{"expr": expr, "eval_time": at, "exp_samples": []any{map[string]any{"value": want}}})
		}
	}
	test, err := yaml.Marshal(map[string]any{"tests": []any{map[string]any{
		"interval": "1m", "input_series": []any{map[string]any{"series": "tarn_raft_is_leader", "values": "1 0"}}, "promql_expr_test": checks,
	}}})
	dir := t.TempDir()
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "test.yml"), test, 0o600)); err != nil {
		t.Fatal(err)
	}
	promtool(t, dir, "", "test", "rules", "test.yml")
}

// Dashboards' expressions are also parsed by promtool, as rules.
func TestDashboardExpressionsParse(t *testing.T) {
	type record struct {
		Record string `json:"record"`
		Expr   string `json:"expr"`
	}
	var records []record
	replace := strings.NewReplacer("$share", "s", "$__range", "1h", "$__interval", "1m")
	for _, board := range dashboards(t) {
		for _, p := range board.Panels {
			for _, target := range p.Targets {
				records = append(records, record{"panel:expr" + strings.Repeat("x", len(records)), replace.Replace(target.Expr)})
			}
		}
	}
	out, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": records}}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "dashboard.yml")
	if err := os.WriteFile(file, out, 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, ".", "", "check", "rules", file)
}
