package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/lease"
	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// During a share's first copy, 0.7 saves a right to write that outlasts a boot. The upgraded agent has to give that up
// without a leader, and to keep the right of a share that has no copy.
func TestUpgradeDropsSavedRights(t *testing.T) {
	if os.Getenv("TARN_E2E") == "" {
		t.Skip("skipped: takes minutes; run make suite-e2e")
	}
	const release07 = "f1698c79"
	old, installed := buildCommit(t, release07), filepath.Join(t.TempDir(), "tarn")
	if err := os.Symlink(old, installed); err != nil {
		t.Fatal(err)
	}
	c := released(t, t.TempDir(), installed, dev.Options{Servers: 1})
	c.cli = old
	c.must("share-type", "create", "gold", "--replication-type", "readable")
	active := map[string]string{}
	for _, name := range []string{"alone", "copied"} {
		c.must("share", "create", name, "--type", "gold", "--size", "1", "--zone", "az1", "--wait")
		active[name] = c.replicaAt(shareID(c, name), "az1", isWritable).GetId()
	}
	c.check(c.Signal("agent2", syscall.SIGSTOP)) // so that the first copy never ends
	c.must("replica", "create", "copied", "--zone", "az2")
	c.hasSaved(active["copied"], savedRight{peers: 1, afterBoot: true})

	c.killAll()
	c.check(os.Remove(installed), os.Symlink(suite.binary, installed), c.Start("agent1"))
	c.hasSaved(active["copied"], savedRight{peers: 1})
	c.hasSaved(active["alone"], savedRight{afterBoot: true})
}

// savedRight is the part of a saved right to write that decides about the next boot.
type savedRight struct {
	peers     int
	afterBoot bool
}

// hasSaved waits until agent1 has saved the wanted right for a replica.
func (c *cluster) hasSaved(replicaID string, want savedRight) {
	c.t.Helper()
	c.eventually(time.Minute, "the saved right", func(context.Context) error {
		got, err := readSavedRight(filepath.Join(c.Dir(), "nodes", "agent1", "rights", replicaID))
		if err == nil && got != want {
			return fmt.Errorf("it is %+v, want %+v", got, want)
		}
		return err
	})
}

func readSavedRight(file string) (savedRight, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return savedRight{}, err
	}
	var saved struct {
		Right      lease.Right
		Assignment []byte
	}
	if err := json.Unmarshal(text, &saved); err != nil {
		return savedRight{}, err
	}
	as := &tarnv1.Assignment{}
	err = proto.Unmarshal(saved.Assignment, as)
	return savedRight{len(as.GetPeers()), saved.Right.Terms.AfterBoot}, err
}
