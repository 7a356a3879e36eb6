package e2e

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// clusterLabel is the name of the cluster in Prometheus.
const clusterLabel = "main"

// scrapeConfig returns the output of `tarn prometheus`, after running the command in its comment. The
// manual must show the same configuration.
func (c *cluster) scrapeConfig(dir string) string {
	c.t.Helper()
	token := filepath.Join(dir, "tarn.token")
	printed := c.tarn("prometheus", "--cluster", clusterLabel, "--token-file", token)
	create := regexp.MustCompile(`(?m)^# +tarn (user create .*)$`).FindStringSubmatch(printed.stdout)
	if printed.code != 0 || create == nil {
		c.t.Fatalf("tarn prometheus: %+v", printed)
	}
	c.must(strings.Fields(create[1])...)
	node := regexp.MustCompile(`https://[\d.:]+`)
	want := node.ReplaceAllString(strings.ReplaceAll(printed.stdout, dir, "/etc/prometheus"), "NODE")
	if !strings.Contains(node.ReplaceAllString(readText(c.t, "../../docs/operate/monitoring.md"), "NODE"), want) {
		c.t.Errorf("monitoring.md does not show:\n%s", printed.stdout)
	}
	return printed.stdout
}

// panelExpressions returns the expressions of all dashboards' panels and variables, with the given share
// and host chosen.
func (c *cluster) panelExpressions(t *testing.T, share, host string) (all []expression) {
	t.Helper()
	agent, err := c.Node(host)
	files, _ := filepath.Glob("../../metrics/dashboards/*.json") // the pattern is valid
	if err != nil || len(files) < 3 {
		t.Fatalf("dashboards %v: %v", files, err)
	}
	chosen := strings.NewReplacer("$cluster", clusterLabel, "$share", share, "$host", host, "$instance", agent.Admin(), "$__range", "10m", "$__interval", "1s")
	for _, file := range files {
		var board struct {
			Templating struct {
				List []struct{ Name, Definition string }
			}
			Panels []struct {
				Title   string
				Targets []struct {
					Expr    string
					Instant bool
				}
			}
		}
		if err := json.Unmarshal([]byte(readText(t, file)), &board); err != nil {
			t.Fatal(err)
		}
		for _, v := range board.Templating.List {
			if v.Definition != "" {
				expr := labelValues.ReplaceAllString(strings.TrimPrefix(v.Definition, "query_result"), `label_replace($1, "value", "$$1", "$2", "(.+)") and on (value) label_replace(vector(1), "value", "$$$2", "", "")`)
				all = append(all, expression{where: filepath.Base(file) + ", variable " + v.Name, expr: chosen.Replace(expr), instant: true})
			}
		}
		for _, p := range board.Panels {
			for _, target := range p.Targets {
				all = append(all, expression{filepath.Base(file) + ", panel " + p.Title, chosen.Replace(target.Expr), target.Instant})
			}
		}
	}
	return all
}

// labelValues matches Grafana's function for the values of a variable. The test turns it into a query
// that is empty unless the chosen value is among them.
var labelValues = regexp.MustCompile(`^label_values\((.+), (\w+)\)$`)

// shows returns nil if Grafana would draw a number for e: now for an instant query, otherwise at any
// time since Prometheus started.
func (p *prometheus) shows(ctx context.Context, e expression) error {
	path := fmt.Sprintf("/api/v1/query_range?step=1&start=%d&end=%d&query=", p.started.Unix(), time.Now().Unix())
	if e.instant {
		path = "/api/v1/query?query="
	}
	var answer struct {
		Data struct {
			Result []struct {
				Value  [2]any
				Values [][2]any
			}
		}
	}
	if err := p.ask(ctx, path+url.QueryEscape(e.expr), &answer); err != nil {
		return fmt.Errorf("%s: %w", e.where, err)
	}
	for _, series := range answer.Data.Result {
		for _, sample := range append(series.Values, series.Value) {
			if v, err := strconv.ParseFloat(fmt.Sprint(sample[1]), 64); err == nil && !math.IsNaN(v) && !math.IsInf(v, 0) {
				return nil
			}
		}
	}
	return fmt.Errorf("%s is empty: %s", e.where, e.expr)
}

// awaitShown waits until each expression that matches pattern has shown a number. It calls meanwhile,
// unless that is nil, before each look.
func (c *cluster) awaitShown(p *prometheus, expressions []expression, pattern string, meanwhile func()) {
	c.t.Helper()
	wanted := regexp.MustCompile(pattern)
	empty := slices.DeleteFunc(slices.Clone(expressions), func(e expression) bool { return !wanted.MatchString(e.expr) })
	c.eventually(2*time.Minute, "no panel is empty", func(ctx context.Context) (all error) {
		if meanwhile != nil {
			meanwhile()
		}
		empty = slices.DeleteFunc(empty, func(e expression) bool {
			err := p.shows(ctx, e)
			all = errors.Join(all, err)
			return err == nil
		})
		return all
	})
}

// tablesOfTrouble matches the tables that are empty while all is well.
const tablesOfTrouble = `^topk\(100, `

// failOverDuringStream kills agent2, which has the active replica, while a slow stream leaves it. The copy
// on agent1 takes over and loses the write, and agent2 returns with a divergent copy. Each passing state
// lasts until Prometheus has seen it.
func (c *cluster) failOverDuringStream(p *prometheus, share string, panels []expression) {
	c.t.Helper()
	copied := c.replicaAt(share, "az1", isInSync).GetId()
	var dir string
	c.eventually(time.Minute, "a replica is writable", func(ctx context.Context) error {
		replicas, err := c.replicas(ctx)
		for _, r := range replicas {
			if isWritable(r) == nil {
				dir = r.GetObserved().GetMountpoint()
				return nil
			}
		}
		return errors.Join(err, errors.New("none is"))
	})
	c.must("share", "set", "web", "--rate-limit", "64k", "--keep", "1h:all", "--rpo", "1s")
	// The policy keeps only snapshots beyond the 16 newest. A resync takes one at once.
	c.awaitShown(p, panels, "tarn_steps_total|tarn_step_phase|tarn_retention", func() {
		writeFile(c.t, filepath.Join(dir, "small"), rand.Text())
		_, _ = c.api.Replicas.ResyncReplica(c.t.Context(), &tarnv1.GetRequest{Id: copied}) // it only saves time
	})
	c.writeLarge(dir, 32<<20)
	streams := expression{"streams to both copies", `count(tarn_transfer_expected_bytes - tarn_transfer_done_bytes > 16e6) == 2`, true}
	c.awaitShown(p, append(panels, streams), "tarn_transfer_expected_bytes", nil)
	if err := c.Kill(c.t.Context(), "agent2"); err != nil {
		c.t.Fatal(err)
	}
	c.must("share", "set", "web", "--rate-limit", "0") // the receiver notices the break at the end of its buffers
	c.awaitShown(p, panels, "tarn_step_errors_total", nil)
	c.awaitShown(p, panels, tablesOfTrouble, nil)
	c.checkLagHistory(share)
	c.must("replica", "promote", "web/az1", "--force", "--reason", "agent2 is off", "--wait", "--timeout", "150s")
	if err := c.Start("agent2"); err != nil {
		c.t.Fatal(err)
	}
}

// checkLagHistory compares the lag history of the copy in az1, which grows while its source is dead, with
// the list of replicas.
func (c *cluster) checkLagHistory(share string) {
	c.t.Helper()
	c.eventually(2*time.Minute, "the history has the listed lag", func(ctx context.Context) error {
		r := c.replicaAt(share, "az1", func(*tarnv1.Replica) error { return nil })
		listed := r.GetObserved().GetLag().AsDuration()
		history, err := c.api.Monitoring.GetLagHistory(ctx, &tarnv1.GetLagHistoryRequest{ShareId: share})
		for _, of := range history.GetReplicas() {
			if points := of.GetPoints(); of.GetReplicaId() == r.GetId() && len(points) > 0 && listed > 2*time.Second {
				if last := points[len(points)-1].GetLag().AsDuration(); (last - listed).Abs() <= time.Second {
					return nil
				}
			}
		}
		return errors.Join(err, fmt.Errorf("listed %s, history %v", listed, history))
	})
}
