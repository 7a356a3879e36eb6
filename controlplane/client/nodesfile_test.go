package client

import (
	"crypto/tls"
	"path/filepath"
	"strings"
	"testing"
)

func TestNodesAreKeptForTheSameAddresses(t *testing.T) {
	cfg := Config{Addresses: []string{"a:1"}, NodesFile: filepath.Join(t.TempDir(), "nodes"), TLS: &tls.Config{}}
	cfg.defaults()
	f := &follower{cfg: cfg, nodes: newNodes([]string{"a:1"})}
	for _, step := range []struct{ said, configured, want string }{
		{"a:1 b:1 c:1", "a:1", "a:1 b:1 c:1"},
		{"", "a:1", "a:1 b:1 c:1"}, // a follower
		{"c:1 rubbish [::1]:1", "a:1", "a:1 c:1 [::1]:1"},
		{"", "other:1", "other:1"},
	} {
		f.keepNodes(step.said)
		cfg.Addresses = []string{step.configured}
		next, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(next.Nodes(), " "); got != step.want {
			t.Errorf("after %q the next client knows %s, want %s", step.said, got, step.want)
		}
	}
}
