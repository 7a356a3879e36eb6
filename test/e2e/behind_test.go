package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"tarn/cmd/tarn/dev"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// copied creates a share on one host, and a copy on another unless that is "". It returns the share's directory.
func (c *cluster) copied(name, kind, from, to string, flags ...string) (dir string) {
	c.t.Helper()
	id := strings.TrimSpace(c.must("-q", "share", "create", name, "--type", kind, "--size", "1", "--to", from+"#tank", "--wait"))
	host, _ := c.Node(from) // the command has found it
	dir = c.replicaAt(id, host.Zone, isWritable).GetObserved().GetMountpoint()
	if to != "" {
		c.must(append([]string{"replica", "create", name, "--to", to}, flags...)...)
	}
	return dir
}

// writeLarge adds a file of which no snapshot has only a part.
func (c *cluster) writeLarge(dir string, size int) {
	c.t.Helper()
	large, outside := make([]byte, size), filepath.Join(c.Dir(), "large")
	_, _ = rand.Read(large) // never fails
	writeFile(c.t, outside, string(large))
	if err := os.Rename(outside, filepath.Join(dir, "large")); err != nil {
		c.t.Fatal(err)
	}
}

// rows returns the labels of the series that a query has now.
func (p *prometheus) rows(ctx context.Context, expr string) (all []map[string]string, err error) {
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	err = p.ask(ctx, "/api/v1/query?query="+url.QueryEscape(expr), &answer)
	for _, series := range answer.Data.Result {
		all = append(all, series.Metric)
	}
	return all, err
}

// slowLine returns an address that leads to another, whose answers it carries at 100 kB/s.
func slowLine(t *testing.T, to string) string {
	ip, _, _ := net.SplitHostPort(to)
	l, err := net.Listen("tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	carry := func(near net.Conn) {
		defer near.Close()
		far, err := net.Dial("tcp", to)
		if err != nil {
			return
		}
		defer far.Close()
		go func() { _, _ = io.Copy(far, near) }()
		for line := rate.NewLimiter(25, 1); err == nil && line.Wait(t.Context()) == nil; {
			_, err = io.CopyN(near, far, 4000)
		}
	}
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			go carry(near)
		}
	}()
	return l.Addr().String()
}

// Each share is named after the reason for which its copy falls behind. The dashboard's table has exactly these, also
// with metrics.max_shares, and the command line agrees.
func TestWhyCopiesAreBehind(t *testing.T) {
	processes := create(t, dev.Options{Servers: 3, Agents: 5, Zones: 5, Pace: 2})
	set := func(node string, edit func(map[string]any)) {
		configure(t, filepath.Join(processes.Dir(), "config", node+".toml"), edit)
	}
	set("agent4", func(cfg map[string]any) { cfg["advertise"] = slowLine(t, cfg["listen"].(string)) })
	for _, node := range []string{"control1", "control2", "control3"} {
		set(node, func(cfg map[string]any) { cfg["metrics"] = map[string]int{"max_shares": 7} })
	}
	c := run(t, processes)
	want := c.fallBehind()
	p, panels := c.prometheus(t, ""), c.panelExpressions(t, ".*", "agent1")
	table := panels[slices.IndexFunc(panels, func(e expression) bool { return e.where == "tarn.json, panel Copies that are behind" })]
	c.eventually(2*time.Minute, "the table has a row for each reason", func(ctx context.Context) error {
		rows, err := p.rows(ctx, table.expr)
		if err != nil || len(rows) != len(want) {
			return errors.Join(err, fmt.Errorf("the rows are %v", rows))
		}
		for _, row := range rows {
			reason, shown := row["reason"], c.must("replica", "show", row["replica"])
			number := tarnv1.LagReason_value["LAG_REASON_"+strings.ToUpper(reason)]
			words := display.LagReason(&tarnv1.Replica{Observed: &tarnv1.ReplicaObservation{LagReason: tarnv1.LagReason(number)}})
			if row["share_name"] != reason || row["host"]+" "+row["zone"] != want[reason] || words == "" || !regexp.MustCompile(`why behind +`+regexp.QuoteMeta(words)).MatchString(shown) {
				return fmt.Errorf("a row is %v, of:\n%s", row, shown)
			}
		}
		return nil
	})
	if rows, err := p.rows(t.Context(), `tarn_share_info{name="healthy"}`); err != nil || len(rows) > 0 {
		t.Errorf("metrics.max_shares has kept %v, %v", rows, err)
	}
}

// fallBehind makes one healthy share and seven others. It returns the host and zone of their copies.
func (c *cluster) fallBehind() map[string]string {
	c.must("share-type", "create", "gold", "--replication-type", "readable", "--rpo", "10s")
	c.copied("healthy", "gold", "agent1", "agent2", "--wait")
	c.copied("host_down", "gold", "agent1", "agent3", "--wait")
	c.copied("source_down", "gold", "agent3", "agent1", "--wait")
	c.killNodes("agent3")
	full := c.copied("pool_full", "gold", "agent1", "agent5", "--wait")
	c.killNodes("agent5")
	configure(c.t, filepath.Join(c.Dir(), "config", "agent5.toml"), func(cfg map[string]any) { cfg["pool"].([]map[string]any)[0]["capacity"] = "32MiB" })
	if err := c.Start("agent5"); err != nil {
		c.t.Fatal(err)
	}
	c.writeLarge(full, 40<<20)
	c.writeLarge(c.copied("slow_line", "gold", "agent4", "agent1", "--wait"), 30<<20)

	limited := c.copied("rate_limit", "gold", "agent1", "agent2", "--wait")
	c.must("share", "set", "rate_limit", "--rate-limit", "8k")
	c.writeLarge(limited, 4<<20)

	c.writeLarge(c.copied("first_transfer", "gold", "agent1", ""), 4<<20)
	c.must("share", "set", "first_transfer", "--rate-limit", "8k")
	c.must("replica", "create", "first_transfer", "--to", "agent2", "--no-history")

	host, _ := c.Node("agent2") // it has two pools
	later := time.Now().Add(2*time.Hour).Format("15:04-") + time.Now().Add(8*time.Hour).Format("15:04")
	c.copied("outside_hours", "gold", "agent2", "agent2#"+host.Pools[1], "--rpo", "24h", "--hours", later)
	return map[string]string{
		"host_down": "agent3 az3", "source_down": "agent1 az1", "pool_full": "agent5 az5", "slow_line": "agent1 az1",
		"rate_limit": "agent2 az2", "first_transfer": "agent2 az2", "outside_hours": "agent2 az2",
	}
}
