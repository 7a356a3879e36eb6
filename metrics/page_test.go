package metrics

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md from the registries")

const pagePath = "../docs/reference/metrics.md"

const pageIntroduction = `# Metrics

<!-- Generated from the registries by: go test ./metrics -run TestMetricsPage -update -->

Each process serves Prometheus metrics at /metrics on its [admin port](config.md): 127.0.0.1:7401 on a control-plane
node and 127.0.0.1:7411 on an agent, by default. [monitoring.md](../operate/monitoring.md) describes the alert rules and
the dashboards.

* The labels share and replica hold ids. The metrics tarn_share_info and tarn_replica_info map them to names.
* A gauge whose value is unknown has no series. Timestamps are Unix times in seconds.
* The standard metrics of the Go runtime (go_\*) and of the process (process_\*) are exported too.
`

// TestMetricsPage checks that the manual lists every metric with its current type, labels and help.
func TestMetricsPage(t *testing.T) {
	page := metricsPage(t)
	if *update {
		if err := os.WriteFile(pagePath, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if onDisk, err := os.ReadFile(pagePath); err != nil || string(onDisk) != page {
		t.Errorf("%s is not current (%v): run go test ./metrics -run TestMetricsPage -update", pagePath, err)
	}
	// A registry only shows metrics that have a sample, so compare with the names in the sources.
	sources, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.DeleteFunc(sources, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range regexp.MustCompile(`"(tarn_\w+)"`).FindAllSubmatch(source, -1) {
			if !strings.Contains(page, "| `"+string(name[1])+"` |") {
				t.Errorf("%s defines %s, which the page lacks: give it a sample in filled or filledAgent", path, name[1])
			}
		}
	}
}

// metricsPage returns the Markdown page, with the metrics grouped by the processes that export them.
func metricsPage(t *testing.T) string {
	t.Helper()
	agentRegistry, leaderRegistry := filledAgent(t), prometheus.NewRegistry()
	NewGossipBridge(agentRegistry)
	RegisterGossipKeys(agentRegistry, func() int { return 1 })
	RegisterName(agentRegistry, "h1")
	RegisterCertificate(agentRegistry, func() (a, b, c time.Time) { return })
	RegisterFleet(leaderRegistry, sampleFleet)
	node, agent, leader := tableRows(t, filled(t)), tableRows(t, agentRegistry), tableRows(t, leaderRegistry)

	sections := []struct {
		title string
		rows  []string
	}{
		{"The leader", leader},
		{"Every control-plane node", without(without(node, leader), agent)},
		{"Every agent", without(agent, without(node, leader))},
		{"Every node and agent", without(without(node, leader), without(node, agent))},
	}
	var page strings.Builder
	page.WriteString(pageIntroduction)
	for _, s := range sections {
		fmt.Fprintf(&page, "\n## %s\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n%s", s.title, strings.Join(s.rows, ""))
	}
	return page.String()
}

// tableRows returns one table row for each of tarn's metrics in reg, sorted by name.
func tableRows(t *testing.T, reg prometheus.Gatherer) []string {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "tarn_") {
			continue
		}
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, "`"+l.GetName()+"`")
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", f.GetName(), strings.ToLower(f.GetType().String()), strings.Join(labels, ", "), f.GetHelp()))
	}
	return rows
}

// without returns the rows that are not in others.
func without(rows, others []string) []string {
	return slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return slices.Contains(others, row) })
}
