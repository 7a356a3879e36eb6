package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/BurntSushi/toml"

	"tarn/cmd/tarn/dev"
)

// TestOneAddressIsEnough: an agent without gossip and the command line know one control-plane
// node. Both begin anew when that node is dead.
func TestOneAddressIsEnough(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 1, Zones: 1})
	known, agent := c.Nodes()[0], c.Nodes()[3]
	restart := func() {
		if err := errors.Join(c.Terminate(t.Context(), agent.Name), c.Start(agent.Name)); err != nil {
			t.Fatal(err)
		}
	}
	c.eventually(time.Minute, "all nodes take part", c.allServersInTouch)
	onlyAddress(t, c.ClientConfig(), "addresses", known.Address())
	onlyAddress(t, filepath.Join(c.Dir(), "config", agent.Name+".toml"), "join", known.Address())
	restart()
	c.shareType("gold", "60s")
	c.must("share", "create", "before", "--type", "gold", "--size", "1", "--wait")
	if err := c.Kill(t.Context(), known.Name); err != nil {
		t.Fatal(err)
	}
	restart()
	ready := func(ctx context.Context) error {
		_, err := get(ctx, "http://"+agent.Admin()+"/readyz")
		return err
	}
	c.eventually(time.Minute, "the agent is ready", ready)
	c.must("share", "create", "after", "--type", "gold", "--size", "1", "--wait")
	c.killAll(dev.Control)
	c.eventually(time.Minute, "the agent misses the control plane", func(ctx context.Context) error {
		if ready(ctx) == nil || ctx.Err() != nil {
			return errors.New("it is ready")
		}
		return nil
	})
}

// onlyAddress leaves a configuration one address under key, and no gossip.
func onlyAddress(t *testing.T, file, key, address string) {
	t.Helper()
	configure(t, file, func(cfg map[string]any) {
		cfg[key] = []string{address}
		delete(cfg, "gossip")
	})
}

func configure(t *testing.T, file string, edit func(map[string]any)) {
	t.Helper()
	var cfg map[string]any
	if _, err := toml.DecodeFile(file, &cfg); err != nil {
		t.Fatal(err)
	}
	edit(cfg)
	text, err := toml.Marshal(cfg)
	if err = errors.Join(err, os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
}
