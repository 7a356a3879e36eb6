package e2e

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs/dirzfs"
)

// TestInterruptedReplicate stops after the first commit. The problem's command then does the rest, without the flags.
func TestInterruptedReplicate(t *testing.T) {
	c := start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2})
	c.offline(func(one, two *dirzfs.Host, pools [2]string) {
		c.makeForeign(one, pools[0]+"/home")
		c.copyForeign(one, pools[0]+"/home", two, pools[1]+"/backup")
	})
	_, err := c.api.Shares.ReplicateDataset(t.Context(), &tarnv1.ReplicateDatasetRequest{
		Dataset: c.firstPool(0) + "/home", FromHost: "agent1", ToHost: "agent2", Allow: []string{"192.0.2.0/24"}, KeepCopy: "90d:1d",
	})
	c.check(err)
	var advice []string
	c.eventually(time.Minute, "the status names the command", func(context.Context) error {
		out := c.tarn("status").stdout
		if advice = regexp.MustCompile("`tarn (replicate [^`]+)` to go on").FindStringSubmatch(out); advice == nil {
			return errors.New(out)
		}
		return nil
	})
	c.must(strings.Fields(strings.ReplaceAll(advice[1], "'", ""))...)
	for command, want := range map[string]string{"access list home": "192.0.2.0/24", "replica show home/agent2": "90d:1d", "replica show home/agent2 -o json": "/backup"} {
		if out := c.must(strings.Fields(command)...); !strings.Contains(out, want) {
			t.Errorf("tarn %s lacks %s: %s", command, want, out)
		}
	}
	if out := c.must("share", "show", "home", "-o", "json"); strings.Contains(out, "192.0.2.0/24") {
		t.Errorf("the wish has stayed: %s", out)
	}
}

// TestWorkflows takes a dataset through the commands that are workflows of the control plane.
func TestWorkflows(t *testing.T) {
	c := start(t, dev.Options{Servers: 1, Agents: 3, Zones: 2})
	c.offline(func(one, two *dirzfs.Host, pools [2]string) {
		c.makeForeign(one, pools[0]+"/home")
		c.copyForeign(one, pools[0]+"/home", two, pools[1]+"/backup")
	})
	says := func(code int, command string, texts ...string) {
		t.Helper()
		s := c.tarn(strings.Fields(command)...)
		if out := s.stdout + s.stderr; s.code != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
			t.Fatalf("tarn %s: exit code %d, want %d and %q:\n%s", command, s.code, code, texts, out)
		}
	}
	replicate := "replicate " + c.firstPool(0) + "/home --from agent1 --to agent2 --allow 192.0.2.0/24"
	says(codeRefused, replicate+" --copy "+c.firstPool(1)+"/nothing", "next: with --copy none")
	says(0, replicate+" --copy none --dry-run", "all its files are sent to agent2#"+c.firstPool(0))
	says(0, replicate, "/backup on agent2 becomes its copy", "in_sync", "keeps the history 15m:all")
	says(0, "share show home", "tarn:keep=15m:all")
	says(0, replicate, "already")
	says(0, "access list home", "192.0.2.0/24")

	says(0, "share-type set replicated tarn:rpo=10s")
	says(0, "share-type apply replicated", "1 of 1 shares of type replicated changed")

	says(5, "host replace agent1 --by agent3 --timeout 1ms", "not done after") // the cluster goes on without the command
	c.eventually(2*time.Minute, "the new replica is active", func(context.Context) error {
		if out := c.must("replica", "show", "home/active"); !strings.Contains(out, "agent3@") {
			return errors.New(out)
		}
		return nil
	})
	says(codeRefused, "host replace agent1 --by agent3", "@monday is held", "tarn replica unmanage")
	says(0, "replica unmanage home/agent1 --wait")
	says(0, "host replace agent1 --by agent3", "host agent1 removed")
	says(0, "replica resync home/agent2 --wait")

	c.check(c.Kill(t.Context(), "agent3"))
	c.eventually(time.Minute, "the host is silent", func(context.Context) error {
		if s := c.tarn("host", "failover", "agent3", "--dry-run"); s.code != 0 || !strings.Contains(s.stdout, "agent2 (") {
			return errors.New(s.stdout + s.stderr)
		}
		return nil
	})
	// No other host can take the copy, and only a person gives it up.
	says(codeRefused, "host replace agent3 --by agent2 --yes", "1 of 1 share taken over", "has nowhere to go", "--force")
	says(0, "replica delete home/agent3 --force --yes --wait")
	says(0, "host replace agent3 --by agent2 --yes", "host agent3 removed")
	c.replicaAt(c.shareID("home"), "az2", isWritable)
	c.hasFiles("home", "monday", "tuesday")
}
