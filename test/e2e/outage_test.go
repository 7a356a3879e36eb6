package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/internal/testenv"
)

// haste divides the waits of the rules and of Alertmanager.
const haste = 6

func hastened(config string) string {
	return regexp.MustCompile(`(for|group_wait|group_interval): \d+[sm]\b`).ReplaceAllStringFunc(config, func(setting string) string {
		key, value, _ := strings.Cut(setting, " ")
		wait, _ := time.ParseDuration(value) // the pattern admits only durations
		return fmt.Sprintf("%s %dms", key, wait.Milliseconds()/haste)
	})
}

// notification is the body of Alertmanager's webhook.
type notification struct {
	CommonLabels map[string]string
	Alerts       []struct{ Labels map[string]string }
}

func (n notification) String() string { return fmt.Sprint(n.CommonLabels) }

// sharesDown are the alerts that say that a share is not served, or cannot fail over.
var sharesDown = []string{"TarnShareNotServed", "TarnNoPrimary", "TarnAutoFailoverBlocked"}

func (n notification) isOfSharesDown() bool {
	return slices.Contains(sharesDown, n.Alerts[0].Labels["alertname"])
}

// pager is the receiver of an Alertmanager with the example's configuration.
type pager struct {
	mu  sync.Mutex
	got []notification
}

func (p *pager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var n notification
	if err := json.NewDecoder(r.Body).Decode(&n); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.got = append(p.got, n)
}

// with returns the notifications whose alerts all have the labels, which are alternating names and values.
func (p *pager) with(labels ...string) []notification {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := slices.Clone(p.got)
	for label := range slices.Chunk(labels, 2) {
		found = slices.DeleteFunc(found, func(n notification) bool { return n.CommonLabels[label[0]] != label[1] })
	}
	return found
}

func (p *pager) startAlertmanager(t *testing.T) (address string) {
	hook, dir := httptest.NewServer(p), t.TempDir()
	t.Cleanup(hook.Close)
	file := filepath.Join(dir, "alertmanager.yml")
	writeFile(t, file, strings.Replace(hastened(readText(t, "../../metrics/rules/alertmanager.yml")), "http://127.0.0.1:5001", hook.URL, 1))
	return monitor(t, "prometheus-alertmanager", "--config.file="+file, "--storage.path="+dir, "--cluster.listen-address=")
}

// A silenced alert still inhibits others.
func TestSilencedHostHidesNoShare(t *testing.T) {
	testenv.Programs(t, "amtool")
	c, phone := &cluster{t: t}, &pager{}
	url := "--alertmanager.url=http://" + phone.startAlertmanager(t)
	amtool := func(command string) {
		c.eventually(time.Minute, command, func(ctx context.Context) error {
			return exec.CommandContext(ctx, "amtool", append(strings.Fields(command), url)...).Run()
		})
	}
	amtool("silence add --author=test --comment=maintenance alertname=TarnHostDown host=s1")
	for _, name := range append([]string{"TarnHostDown"}, sharesDown...) {
		amtool("alert add host=s1 zone=az1 severity=critical alertname=" + name)
	}
	c.eventually(time.Minute, "one notification has all alerts of the shares", func(context.Context) error {
		if got := phone.with(); len(got) != 1 || !got[0].isOfSharesDown() || len(got[0].Alerts) != len(sharesDown) {
			return fmt.Errorf("got %v", got)
		}
		return nil
	})
}

// The dead hosts have active replicas with and without automatic failover, and copies. The zone takes the leader with it.
func TestOneOutageIsOneNotification(t *testing.T) {
	t.Run("zone", func(t *testing.T) {
		outage(t, 3, []string{"agent2", "agent5"}, "alertname", "TarnZoneDown", "zone", "az2")
	})
	t.Run("host", func(t *testing.T) {
		outage(t, 2, []string{"agent2"}, "alertname", "TarnHostDown", "host", "agent2", "zone", "az2")
	})
}

func outage(t *testing.T, most int, dead []string, cause ...string) {
	c, phone := start(t, dev.Options{Servers: 3, Agents: 6, Zones: 3, Pace: 2}), &pager{}
	c.must("share-type", "create", "manual", "--replication-type", "readable", "--rpo", "10s")
	c.must("share-type", "create", "auto", "--replication-type", "readable", "--rpo", "10s", "-e", "tarn:auto_failover=5m")
	for i, hosts := range [][2]string{{"agent2", "agent1"}, {"agent2", "agent3"}, {"agent5", "agent6"}, {"agent1", "agent2"}, {"agent3", "agent5"}} {
		for _, kind := range []string{"manual", "auto"} {
			c.copied(fmt.Sprint(kind, i), kind, hosts[0], hosts[1], "--wait")
		}
	}
	elsewhere := c.copied("elsewhere", "manual", "agent4", "agent6", "--wait")
	c.must("share", "set", "elsewhere", "--rate-limit", "8k")
	p := c.prometheus(t, phone.startAlertmanager(t))
	c.evaluate(t, p, nil)
	if failed, err := p.rows(t.Context(), "tarn_step_errors_total > 0"); err != nil || len(failed) > 0 {
		t.Errorf("healthy shares have counted errors: %v, %v", failed, err)
	}
	if leader, err := c.leader(t.Context()); err != nil {
		t.Fatal(err)
	} else if len(dead) > 1 {
		dead = append(dead, leader)
	}
	c.killNodes(dead...)
	// The late copy's notification comes after all that the outage causes, even by TarnProblem.
	c.awaitShown(p, []expression{{"the outage lasts", fmt.Sprint(`max(tarn_replica_behind_seconds) > `, 240/haste), true}}, "", nil)
	c.writeLarge(elsewhere, 4<<20)
	c.eventually(3*time.Minute, "the late copy is reported", func(context.Context) error {
		if len(phone.with("alertname", "TarnRPOMissed", "share_name", "elsewhere", "host", "agent6", "zone", "az3", "project", "default")) == 0 {
			return fmt.Errorf("only %v", phone.with())
		}
		return nil
	})
	firing, _ := p.rows(t.Context(), `ALERTS{alertstate="firing", share_name!="elsewhere"}`)
	got := slices.DeleteFunc(phone.with(), func(n notification) bool { return n.CommonLabels["share_name"] == "elsewhere" })
	all := len(got)
	if got = slices.DeleteFunc(got, notification.isOfSharesDown); all-len(got) != 1 {
		t.Errorf("want one notification of the shares that are down: %v", phone.with())
	}
	if t.Logf("%d alerts gave %d other notifications: %v", len(firing), len(got), got); len(got) > most || len(phone.with(cause...)) != 1 || len(firing) < 10 {
		t.Errorf("want at most %d notifications, one of them with %v", most, cause)
	}
	if pools, err := p.rows(t.Context(), `tarn_pool_healthy{host="agent2"}`); err != nil || len(pools) > 0 {
		t.Errorf("the health of a dead host's pools is known: %v, %v", pools, err)
	}
}

func (c *cluster) killNodes(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		if err := c.Kill(c.t.Context(), node); err != nil {
			c.t.Fatal(err)
		}
	}
}
