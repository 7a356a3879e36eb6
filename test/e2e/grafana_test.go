package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
)

// Grafana's libraries compute what the panels show, for a Prometheus that gives the targets labels with tarn's own names,
// and has a second cluster with the same names.
func TestDashboardsInGrafana(t *testing.T) {
	libraries := installGrafana(t)
	c, other := start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2}), start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2})
	other.replicatedShare("elsewhere")
	token := filepath.Join(t.TempDir(), "other.token")
	other.must("user", "create", "prometheus", "--role", "reader", "--for-project", "tarn-monitoring", "--token-file", token)
	_, job, _ := strings.Cut(other.must("prometheus", "--cluster", "other", "--token-file", token), "scrape_configs:\n")
	const relabel = "    relabel_configs: [{target_label: host, replacement: rack7}, {target_label: zone, replacement: hall}]\n"
	g := openGrafana(c, libraries, c.prometheusWith(t, relabel+job))

	c.must("share-type", "create", "gold", "--replication-type", "readable", "--rpo", "10s")
	c.must("share-type", "create", "plain")
	web := strings.TrimSpace(c.must("-q", "share", "create", "web", "--type", "gold", "--size", "1", "--zone", "az1", "--wait"))
	c.must("replica", "create", "web", "--zone", "az2", "--wait")
	single := strings.TrimSpace(c.must("-q", "share", "create", `Q4 "final"`, "--type", "plain", "--size", "1", "--zone", "az2", "--wait"))
	c.must("--project", "blue", "share", "create", "web", "--type", "plain", "--size", "1", "--zone", "az2", "--wait")
	g.healthy(web, single)

	c.check(c.Kill(t.Context(), "agent1"))
	g.withDeadHost(web)

	c.must("replica", "promote", "web/az2", "--force", "--reason", "agent1 is off", "--wait", "--timeout", "150s")
	g.afterFailover(web)

	c.check(c.Start("agent1"))
	g.sees("share", web, panels{lostTime: `lost = 0 s`, "Losses to acknowledge": `0 <green>`}) // nothing was written

	c.check(c.Kill(t.Context(), "control1"), c.Kill(t.Context(), "agent2"))
	g.withoutLeader(web)
}

const lostTime = "Time whose writes the last failover lost, at most"

func (g *grafana) healthy(web, single string) {
	g.sees("tarn", "", panels{
		"$cluster": `main; other`, "$share": `Q4 "final" \(default\); web \(blue\); web \(default\)`,
		"Shares not served, or by two": `0 <green>`, "Hosts down": `0 <green>`, "Leader known": `1 <green>`,
		"Zones":               `az1 \| all hosts are up <green> \| 0; az2 \| all hosts are up <green> \| 0`,
		"Hosts that are down": ``, "Shares that are not served": ``, "Alerts that fire": ``, "Promotions": ``,
		"Lag": `(web/az\d agent\d default = [^;]+(; )?){1,2}`,
	})
	g.sees("share", web, panels{"Served": `yes <green>`, "Active on": `agent1`, "Copies in sync": `1 <green>`})
	g.sees("share", single, panels{"Replicas": `Q4 "final"/az2 \| agent2 \| active`})
	g.sees("host", "agent2", panels{"Fence": `as configured <green>`, "Replicas": `3`, "Replicas on this host": `[^;]+; [^;]+; [^;]+`})
}

func (g *grafana) withDeadHost(web string) {
	g.sees("tarn", "", panels{
		"Shares not served, or by two": `1 <red>`, "Hosts down": `1 <red>`,
		"Zones":               `az1 \| the whole zone is down <red> \| 1; az2 \| all hosts are up <green> \| 0`,
		"Hosts that are down": `agent1 \| az1`, "Shares that are not served": `web \| agent1 \| az1 \| default`,
		"Problems":         `(critical <red> [^;]+; ){2,}(warning <orange> [^;]+(; )?)+`,
		"Alerts that fire": `.*critical <red> \| TarnHostDown \| agent1 \| 1.*`,
	})
	g.sees("share", web, panels{"Served": `no <red>`})
	g.sees("host", "agent1", panels{"Reports to the leader": `no <red>`, "Fence": unknown, "Pools": unknown, "Version": unknown})
}

func (g *grafana) afterFailover(web string) {
	const mark = `web is promoted to agent2`
	g.sees("tarn", "", panels{"Shares not served, or by two": `0 <green>`, "Losses to acknowledge": `1 <red>`, "Promotions": mark})
	g.sees("share", web, panels{"Served": `yes <green>`, "Active on": `agent2`, "Promotions": mark, lostTime: `lost = [1-9].*`})
	g.sees("host", "agent2", panels{"Promotions": mark})
}

const (
	unknown    = `unknown <orange>`
	unknownRow = `unknown: no leader <orange>( \| \?)?`
)

func (g *grafana) withoutLeader(web string) {
	g.sees("tarn", "", panels{
		"Shares not served, or by two": `no leader <orange>`, "Hosts down": `no leader <orange>`, "Leader known": `0 <red>`,
		"Problems": `critical <red> \| no_leader \| 1`, "Zones": unknownRow, "Hosts that are down": unknownRow,
		"Shares that are not served": unknownRow, "Copies that are behind": unknownRow,
		"Alerts that fire": `.*TarnShareHostSilent \| agent2 \| 3.*`,
	})
	g.sees("share", web, panels{"$share": `.*web \(default\)`, "Served": unknown, "Active on": unknown, "Replicas": unknownRow, "Lag": `web/az.*`})
	g.sees("host", "agent1", panels{"Reports to the leader": unknown, "Replicas on this host": unknownRow})
	g.cluster = "other"
	g.sees("tarn", "", panels{"$share": `elsewhere \(default\)`, "Hosts down": `0 <green>`, "Hosts that are down": ``, "Alerts that fire": ``})
}

// installGrafana installs Grafana's libraries, 500 MB, in the user's cache. It returns their directory.
func installGrafana(t *testing.T) string {
	if _, err := exec.LookPath("npm"); err != nil {
		requireAll(t, "npm and Node.js 26 are not installed")
	}
	cache, err := os.UserCacheDir()
	dir := filepath.Join(cache, "tarn", "grafana")
	if err := errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, "package.json"), readText(t, "../grafana/package.json"))
	npm := exec.CommandContext(t.Context(), "npm", "install", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund", "--legacy-peer-deps")
	if out, err := npm.CombinedOutput(); err != nil {
		t.Fatalf("npm install: %v\n%s", err, out)
	}
	return filepath.Join(dir, "node_modules")
}

// grafana is a running test/grafana/show.cjs.
type grafana struct {
	c       *cluster
	cluster string // the one that is chosen
	in      *json.Encoder
	out     *json.Decoder
}

func openGrafana(c *cluster, libraries string, p *prometheus) *grafana {
	node := exec.CommandContext(c.t.Context(), "node", "../grafana/show.cjs", p.base)
	node.Env, node.Stderr = append(os.Environ(), "NODE_PATH="+libraries), os.Stderr
	in, inErr := node.StdinPipe()
	out, outErr := node.StdoutPipe()
	c.check(inErr, outErr, node.Start())
	c.t.Cleanup(func() { _ = node.Wait() }) // the end of the context kills it
	return &grafana{c, clusterLabel, json.NewEncoder(in), json.NewDecoder(out)}
}

// panels has, by title, a pattern for all lines of a panel, which are joined by semicolons.
type panels map[string]string

// sees waits until a dashboard shows what is wanted. chosen is the value of the picker with the dashboard's name.
func (g *grafana) sees(board, chosen string, want panels) {
	g.c.t.Helper()
	request := map[string]any{"File": "../../metrics/dashboards/" + board + ".json", "Chosen": map[string]string{"cluster": g.cluster, board: chosen}}
	g.c.eventually(2*time.Minute, "the dashboard "+board, func(context.Context) (wrong error) {
		var shown map[string][]string
		g.c.check(g.in.Encode(request), g.out.Decode(&shown))
		if failure, failed := shown["Error"]; failed {
			return errors.New(failure[0])
		}
		for title, pattern := range want {
			lines, exists := shown[title]
			if text := strings.Join(lines, "; "); !exists || !regexp.MustCompile("^(?:"+pattern+")$").MatchString(text) {
				wrong = errors.Join(wrong, fmt.Errorf("%s shows `%s`, want `%s`", title, text, pattern))
			}
		}
		return wrong
	})
}
