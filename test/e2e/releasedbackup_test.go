package e2e

import (
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/zfs/dirzfs"
)

// stockBackup backs the dataset system up, with a marked state. tarn mark needs real ZFS, so the test takes that snapshot.
func (c *cluster) stockBackup() {
	c.t.Helper()
	c.must("replicate", c.firstPool(0)+"/system", "--from", "agent1", "--to", "agent2#"+c.firstPool(1), "--backup")
	c.updatesBackup(naming.Marked(time.Now()))
}

// updatesBackup takes a snapshot of the backup's source, and waits until the copy has it.
func (c *cluster) updatesBackup(snapshot string) {
	c.t.Helper()
	c.offline(func(one, _ *dirzfs.Host, pools [2]string) {
		c.check(one.Snapshot(c.t.Context(), pools[0]+"/system@"+snapshot))
	})
	c.must("replica", "resync", "system/agent2", "--wait")
	c.offline(func(_, two *dirzfs.Host, pools [2]string) {
		if has := c.guids(two, pools[1]+"/system"); has[snapshot] == 0 {
			c.t.Errorf("the backup's copy lacks %s: %v", snapshot, has)
		}
	})
	c.must("replica", "resync", "system/agent2", "--wait")
}

// hasWhatVersion10Stored finds the marked state, and sees that the backup goes on and is still one.
func (c *cluster) hasWhatVersion10Stored() {
	c.t.Helper()
	if marked := strings.Fields(c.must("-q", "history", "system", "--consistent")); len(marked) != 1 {
		c.t.Errorf("the marked states are %q", marked)
	}
	c.updatesBackup(naming.Marked(time.Now()))
	if got := c.tarn("promote", "system", "--yes"); !strings.Contains(got.stderr, "is a backup") {
		c.t.Errorf("the promotion of a backup: %+v", got)
	}
}
