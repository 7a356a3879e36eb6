package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs/dirzfs"
)

// TestWorkflows takes a dataset through the commands that are workflows of the control plane. They do
// the same against a node that does not know these methods.
func TestWorkflows(t *testing.T) {
	t.Run("current", func(t *testing.T) { workflows(t, false) })
	t.Run("older", func(t *testing.T) { workflows(t, true) })
}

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

func workflows(t *testing.T, older bool) {
	c := start(t, dev.Options{Servers: 1, Agents: 3, Zones: 2})
	c.offline(func(one, two *dirzfs.Host, pools [2]string) {
		c.makeForeign(one, pools[0]+"/home")
		c.copyForeign(one, pools[0]+"/home", two, pools[1]+"/backup")
	})
	var global []string
	if older {
		global = []string{"--config", c.olderNode()}
	}
	says := func(code int, command string, texts ...string) {
		t.Helper()
		s := c.tarn(append(global, strings.Fields(command)...)...)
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

	if !older { // the cluster goes on without the command
		says(5, "host replace agent1 --by agent3 --timeout 1ms", "not done after")
		c.eventually(2*time.Minute, "the new replica is active", func(context.Context) error {
			if out := c.must("replica", "show", "home/active"); !strings.Contains(out, "agent3@") {
				return errors.New(out)
			}
			return nil
		})
	}
	why := map[bool]string{false: "@monday is held", true: "was the dataset"}[older]
	says(codeRefused, "host replace agent1 --by agent3", why, "tarn replica unmanage")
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
	last := []string{"1 of 1 share taken over", "host agent3 removed"}
	if !older { // no other host can take the copy, and only a person gives it up
		says(codeRefused, "host replace agent3 --by agent2 --yes", last[0], "has nowhere to go", "--force")
		says(0, "replica delete home/agent3 --force --yes --wait")
		last = last[1:]
	}
	says(0, "host replace agent3 --by agent2 --yes", last...)
	c.replicaAt(c.shareID("home"), "az2", isWritable)
	c.hasFiles("home", "monday", "tuesday")
}

// olderNode starts a proxy of the first node that lacks the methods of workflows, and returns the
// configuration file of an operator who uses it.
func (c *cluster) olderNode() string {
	c.t.Helper()
	node, err := identity.LoadMaterial(filepath.Join(c.Dir(), "pki", c.Nodes()[0].Name))
	c.check(err)
	operator := c.curl("operator")
	target, err := url.Parse(operator.base)
	c.check(err)
	proxy := &httputil.ReverseProxy{Transport: operator.http.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Header.Del(client.NodesHeader) // the client is not to learn the node's own address
	}}
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if slices.Contains([]string{"FailOverHost", "ReplaceHost", "ReplicateDataset", "ApplyShareType", "GetPromotion"}, filepath.Base(r.URL.Path)) {
			http.NotFound(w, r) // which Connect's clients read as Unimplemented
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	web.EnableHTTP2, web.TLS = true, node.JoinServerConfig("h2", "http/1.1")
	web.StartTLS()
	c.t.Cleanup(web.Close)
	config := filepath.Join(c.t.TempDir(), "older.toml")
	c.check(identity.WriteSecret(config, fmt.Appendf(nil, "addresses = [%q]\npki = %q\n", web.Listener.Addr(), filepath.Join(c.Dir(), "pki", "operator"))))
	return config
}
