package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// actLasts is how long the last state of an act goes on in simulated time, comes is until
// when its alerts have to be there.
const (
	actLasts = 10 * time.Minute
	comes    = 6 * time.Minute
)

// night is a cluster whose pages are recorded while it loses hosts and leaders.
type night struct {
	*cluster
	tape tape
	acts []act
}

// act is what was done to the cluster, and the alerts that have to fire because of it.
type act struct {
	what    string
	alerts  []string
	settled time.Duration // of simulated time
}

// An operator's night: pools, hosts and leaders are lost one at a time and come back. What a real
// cluster says is recorded and played to the real rules, scraped every 5 s and once a minute:
// every alert comes in time, none for nothing, all end.
func TestAlertsOfANight(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 2, Zones: 2})
	n := &night{cluster: c}
	n.must("share-type", "create", "gold", "--replication-type", "readable", "--rpo", nightRPO.String())
	share := strings.TrimSpace(n.must("-q", "share", "create", "web", "--type", "gold", "--size", "1", "--zone", "az1", "--wait"))
	n.must("replica", "create", "web", "--zone", "az2", "--wait")
	active, copied := n.replicaAt(share, "az1", isWritable), n.replicaAt(share, "az2", isInSync)
	owner, follower := n.agentOf(active), n.agentOf(copied)
	behind := func(id string) func(context.Context) error {
		return func(ctx context.Context) error { return n.behind(ctx, id, 13*time.Second) }
	}
	well := func(ctx context.Context) error { return errors.Join(n.allWell(ctx, 2), n.fenced(ctx), n.calm(ctx)) }

	n.act("all is well", well)
	pool := filepath.Join(n.Dir(), "nodes", follower, "pools")
	n.rename(pool, pool+".away")
	writeFile(t, filepath.Join(active.GetObserved().GetMountpoint(), "meanwhile"), "in no copy yet")
	n.act("the copy's pool is lost", func(ctx context.Context) error { return errors.Join(n.pools(ctx, false), behind(copied.GetId())(ctx)) },
		"TarnPoolUnhealthy", "TarnReplicaLagging", "TarnRPOMissed")
	n.rename(pool+".away", pool)
	n.act("the pool is back", func(ctx context.Context) error { return errors.Join(well(ctx), n.pools(ctx, true)) })
	n.killNodes(follower)
	late := make([]byte, 1<<20)
	_, _ = rand.Read(late) // never fails
	writeFile(t, filepath.Join(active.GetObserved().GetMountpoint(), "late"), string(late))
	lost := []string{"TarnHostDown", "TarnProcessDown", "TarnReplicaLagging", "TarnRPOMissed"}
	n.act("the copy's host is lost", behind(copied.GetId()), lost...)
	leader, err := n.leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	n.eventually(time.Minute, "metrics and replica agree on the lag", func(ctx context.Context) error { return n.sameLag(ctx, leader, copied.GetId()) })
	n.killNodes(leader)
	n.act("the leader is lost, too", behind(copied.GetId()), lost...)
	n.start(leader, follower)
	n.act("both are back", well)
	writeFile(t, filepath.Join(active.GetObserved().GetMountpoint(), "alone"), "in no copy")
	n.killNodes(owner)
	n.act("the owner's host is lost", func(ctx context.Context) error {
		return errors.Join(n.unserved(ctx, share), n.behind(ctx, copied.GetId(), 13*time.Second))
	}, append(lost, "TarnShareNotServed")...)
	n.must("replica", "promote", copied.GetId(), "--force", "--reason", "its host is lost", "--wait", "--timeout", "60s")
	n.act("the share was moved by force", behind(active.GetId()), append(lost, "TarnWritesLost")...)
	n.start(owner)
	n.eventually(time.Minute, "both replicas are well", well)
	n.must("share", "acknowledge-loss", "web")
	n.act("the host is back, and the loss was seen", well, "TarnDivergence")
	for _, node := range n.Nodes()[:2] {
		n.killNodes(node.Name)
	}
	n.act("most of the control plane is lost", n.leaderless, "TarnDivergence", "TarnNoLeader", "TarnProcessDown")
	n.start(n.Nodes()[0].Name, n.Nodes()[1].Name)
	n.act("it is back", well, "TarnDivergence")
	n.tape.hold(time.Hour)
	n.act("an hour later", well)

	for _, every := range []time.Duration{5 * time.Second, time.Minute} {
		t.Run("scraped every "+every.String(), func(t *testing.T) { n.play(t, every) })
	}
}

func (n *night) start(nodes ...string) {
	n.t.Helper()
	for _, node := range nodes {
		if err := n.Start(node); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *night) rename(from, to string) {
	n.t.Helper()
	if err := os.Rename(from, to); err != nil {
		n.t.Fatal(err)
	}
}

// pools is nil when all pools are healthy, or when one is not.
func (n *night) pools(ctx context.Context, healthy bool) error {
	const pools = 3 // the second agent has two
	leader, err := n.leader(ctx)
	if err == nil && (sumOf(n.scrape(leader), "tarn_pool_healthy", "") == pools) != healthy {
		err = fmt.Errorf("that all pools are healthy is not %v", healthy)
	}
	return err
}

// sameLag is nil when a copy lacks a mebibyte, and the leader's page has the figures of the API.
func (n *night) sameLag(ctx context.Context, leader, id string) error {
	r, err := n.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
	page, seen := n.scrape(leader), r.GetObserved()
	bytes, snapshots := sumOf(page, "tarn_replica_lag_bytes", id), sumOf(page, "tarn_replica_lag_snapshots", id)
	if err == nil && (bytes < 1<<20 || bytes != float64(seen.GetLagBytes()) || snapshots != float64(seen.GetLagSnapshots())) {
		err = fmt.Errorf("the page has %v bytes in %v snapshots, the API %v", bytes, snapshots, seen)
	}
	return err
}

// act records until the cluster is in the state that it stays in. The last frame is held for
// minutes, so it must not show a problem that a real cluster clears within seconds.
func (n *night) act(what string, settled func(context.Context) error, alerts ...string) {
	n.t.Helper()
	since := time.Now()
	n.eventually(90*time.Second, what, func(ctx context.Context) error {
		err := settled(ctx)
		n.tape.record(ctx, n.Nodes())
		if err = errors.Join(err, unexpected(n.tape.frames[len(n.tape.frames)-1], alerts)); err != nil {
			since = time.Now()
		} else if time.Since(since) < 2*time.Second {
			err = errors.New("the state has not lasted for two seconds")
		}
		return err
	})
	n.acts = append(n.acts, act{what, alerts, n.tape.hold(actLasts)})
}

// nightRPO is the RPO of the night's share.
const nightRPO = 4 * time.Second

// symptomOf returns the alert that a sample would fire if it lasted, or "". It knows the samples that
// a healthy cluster shows for a moment after a start or an election.
func symptomOf(s sample) string {
	value, _ := strconv.ParseFloat(s.value, 64)
	switch {
	case s.name == "tarn_problems" && value > 0 && strings.Contains(s.series, `alert="TarnProblem"`) && !strings.Contains(s.series, `kind="node_down"`):
		return "TarnProblem"
	case s.name == "tarn_host_fence_degraded" && value > 0:
		return "TarnFenceDegraded"
	case s.name == "tarn_replica_lag_seconds" && value > nightRPO.Seconds():
		return "TarnReplicaLagging"
	case s.name == "tarn_replica_consecutive_failures" && value >= 3:
		return "TarnReplicationFailing"
	case s.name == "tarn_share_served" && value == 0:
		return "TarnShareNotServed"
	}
	return ""
}

// unexpected returns an error if a frame shows the symptom of an alert that is not among the expected ones.
func unexpected(f frame, expected []string) (err error) {
	var reported, known bool // a new leader knows the primary only after the owner's first report
	for node, page := range f.pages {
		for line := range strings.Lines(page) {
			s, _ := parseSample(line, "")
			reported = reported || s.name == "tarn_share_primary"
			known = known || s.name == "tarn_share_served" || s.name == "tarn_share_primary" && s.value != "0"
			if alert := symptomOf(s); alert != "" && !slices.Contains(expected, alert) {
				err = errors.Join(err, fmt.Errorf("%s shows %s", node, strings.TrimSpace(line)))
			}
		}
	}
	if reported && !known {
		err = errors.Join(err, errors.New("the leader has not heard of the primary"))
	}
	return err
}

func (n *night) behind(ctx context.Context, id string, least time.Duration) error {
	r, err := n.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
	if err != nil {
		return err
	}
	if lag := r.GetObserved().GetLag().AsDuration(); lag < least {
		return fmt.Errorf("it lags %s", lag)
	}
	return nil
}

// calm is nil when no problem is left that would fire TarnProblem if it lasted.
func (n *night) calm(ctx context.Context) error {
	leader, err := n.leader(ctx)
	if err == nil && sumOf(n.scrape(leader), "tarn_problems", `alert="TarnProblem"`) > 0 {
		err = errors.New("tarn check lists problems")
	}
	return err
}

// fenced is nil when every host's dead-man is at work, which begins after its agent.
func (n *night) fenced(ctx context.Context) error {
	answer, err := n.api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	for _, h := range answer.GetHosts() {
		if h.GetFenceClassNow() < h.GetFenceClass() {
			err = errors.Join(err, fmt.Errorf("leases on %s are enforced by %s", h.GetName(), h.GetFenceClassNow()))
		}
	}
	return err
}

func (n *night) unserved(ctx context.Context, share string) error {
	s, err := n.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: share})
	if err == nil && s.GetServing().GetState() != tarnv1.ServingState_SERVING_STATE_NOT_SERVED {
		err = fmt.Errorf("it is %s", s.GetServing().GetState())
	}
	return err
}

func (n *night) leaderless(ctx context.Context) error {
	page, err := get(ctx, "http://"+n.Nodes()[2].Admin()+"/metrics")
	if err == nil && !strings.Contains(page, "\ntarn_raft_leader_known 0\n") {
		err = fmt.Errorf("the last node still knows of a leader")
	}
	return err
}

// play lets promtool run the rules on what was recorded.
func (n *night) play(t *testing.T, every time.Duration) {
	path, err := exec.LookPath("promtool")
	if err != nil {
		requireAll(t, "promtool is not installed (Debian package prometheus)")
	}
	rules := readText(t, "../../metrics/rules/tarn.rules.yml")
	type sample struct {
		Labels string  `json:"labels"`
		Value  float64 `json:"value"`
	}
	type check struct {
		Expr    string   `json:"expr"`
		At      string   `json:"eval_time"`
		Samples []sample `json:"exp_samples"`
	}
	var checks []check
	var before []string
	for _, a := range n.acts {
		var want []sample
		for _, name := range a.alerts {
			want = append(want, sample{fmt.Sprintf("{alertname=%q}", name), 1})
		}
		for _, after := range []time.Duration{comes, actLasts - time.Minute} {
			checks = append(checks, check{`count by (alertname) (count by (alertname) (ALERTS{alertstate="firing"}))`, seconds(a.settled + after), want})
		}
		// What has ended may go on until it is scraped again.
		known := strings.Join(slices.Concat(a.alerts, before), "|")
		checks = append(checks, check{
			fmt.Sprintf(`count by (alertname) (max_over_time(ALERTS{alertstate="firing",alertname!~%q}[%s]))`, known, seconds(actLasts)),
			seconds(a.settled + actLasts - time.Second), nil,
		})
		before = a.alerts
	}
	test, err := yaml.Marshal(map[string]any{
		"rule_files": []string{"tarn.rules.yml"}, "evaluation_interval": "15s",
		"tests": []any{map[string]any{"interval": seconds(every), "input_series": n.tape.series(every, rules), "promql_expr_test": checks}},
	})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "tarn.rules.yml"), rules)
	writeFile(t, filepath.Join(dir, "night.yml"), string(test))
	cmd := exec.CommandContext(t.Context(), path, "test", "rules", "night.yml")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		for _, a := range n.acts {
			t.Logf("from %s on: %s", a.settled, a.what)
		}
		t.Errorf("%v\n%s", err, out)
	}
}

// seconds is a duration as promtool reads it.
func seconds(d time.Duration) string { return fmt.Sprintf("%ds", int(d.Seconds())) }
