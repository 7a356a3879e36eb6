package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
)

// rightsAre waits until an agent's metrics count one share for each of the rights.
func (c *cluster) rightsAre(agent string, rights ...string) {
	c.t.Helper()
	node, _ := c.Node(agent)
	c.eventually(time.Minute, "the rights of "+agent, func(ctx context.Context) error {
		page, err := get(ctx, "http://"+node.Admin()+"/metrics")
		for _, right := range rights {
			if err == nil && !strings.Contains(string(page), `tarn_active_shares{right="`+right+`"} 1`) {
				err = errors.New("no share has " + right)
			}
		}
		return err
	})
}

// Without a control plane, both agents are killed and started again. Then it returns, and the owner dies.
func TestSharesOutliveTheControlPlane(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 2, Zones: 2})
	c.shareType("gold", "10s")
	for _, name := range []string{"solo", "pair"} {
		c.must("share", "create", name, "--type", "gold", "--size", "1", "--zone", "az1", "--wait")
	}
	c.must("replica", "create", "pair", "--zone", "az2", "--wait")
	c.must("share", "set", "pair", "--auto-failover", "5m")
	share := strings.TrimSpace(c.must("share", "show", "pair", "-q"))
	owner, other := c.replicaAt(share, "az1", isWritable), c.replicaAt(share, "az2", isInSync)
	c.rightsAre("agent1", "lease", "standing")
	c.killAll(dev.Control)
	c.rightsAre("agent1", "pledges", "standing")
	for _, agent := range []string{"agent2", "agent1"} {
		if err := c.Kill(t.Context(), agent); err != nil {
			t.Fatal(err)
		}
		if agent == "agent2" {
			c.rightsAre("agent1", "none", "standing")
		}
		if err := c.Start(agent); err != nil {
			t.Fatal(err)
		}
		c.rightsAre("agent1", "pledges", "standing")
		c.eventually(time.Minute, "a write reaches the copy", func(context.Context) error {
			_, missing := os.Stat(filepath.Join(other.GetObserved().GetMountpoint(), agent))
			return errors.Join(missing, os.WriteFile(filepath.Join(owner.GetObserved().GetMountpoint(), agent), nil, 0o600))
		})
	}
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	c.rightsAre("agent1", "lease", "standing")
	c.replicaAt(share, "az1", isWritable)
	c.replicaAt(share, "az2", isInSync)
	if err := c.Kill(t.Context(), "agent1"); err != nil {
		t.Fatal(err)
	}
	c.replicaAt(share, "az2", isWritable)
}
