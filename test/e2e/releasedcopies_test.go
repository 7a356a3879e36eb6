package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/agent/offsite"
	"tarn/cmd/tarn/dev"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/backup"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// offsiteHost is the node of a released cluster that is an off-site host.
	offsiteHost = "agent3"
	// backupSecret is the file of an archive with which the off-site host's backups were encrypted.
	backupSecret = "backup.secret"
)

// makeOffsite makes offsiteHost one, before its first start.
func makeOffsite(t *testing.T, c *dev.Cluster) {
	t.Helper()
	ca, err := identity.LoadCA(filepath.Join(c.Dir(), "pki", "ca"))
	if err == nil {
		err = install.Issue(ca, filepath.Join(c.Dir(), "pki", offsiteHost), identity.Subject{Role: identity.RoleOffsite, ID: uuid.NewString()}, "")
	}
	if err != nil {
		t.Fatal(err)
	}
	configure(t, filepath.Join(c.Dir(), "config", offsiteHost+".toml"), func(cfg map[string]any) {
		delete(cfg, "export")
		delete(cfg, "gossip")
		cfg["offsite"] = map[string]any{"enabled": true}
	})
}

func offsiteRecords(dir string) string { return filepath.Join(dir, "nodes", offsiteHost, "offsite") }

func (c *cluster) localCopy() string { return "agent2#" + filepath.Base(c.poolDirs("agent2")[1]) }

// stockCopies gives the dataset photos a local and an off-site copy. The off-site host gets an order to hold, and a backup.
func (c *cluster) stockCopies() {
	c.t.Helper()
	c.must("replicate", c.firstPool(1)+"/photos", "--from", "agent2", "--to", c.localCopy())
	c.must("replica", "create", "photos", "--only-host", offsiteHost, "--wait")
	c.must("snapshot", "create", "photos", "--name", "held", "--wait")
	c.must("replica", "resync", "photos/"+offsiteHost, "--wait")
	c.must("snapshot", "delete", "held", "--wait")
	c.must("replica", "resync", "photos/"+offsiteHost, "--wait")
	c.eventually(time.Minute, "the off-site host's records", func(context.Context) error {
		_, err := recordedBackup(c.Dir())
		return err
	})
}

// recordedBackup returns the file of the backup that the off-site host's records name. They must have the held order.
func recordedBackup(dir string) (string, error) {
	ledger, err := offsite.ReadLedger(offsiteRecords(dir))
	if err != nil {
		return "", err
	}
	for _, order := range ledger.Waiting() {
		if entry := ledger.Replicas[order.ReplicaID]; entry != nil && entry.ShareName == "photos" && len(entry.Rules) > 0 && entry.Backup != "" {
			return offsite.BackupPath(offsiteRecords(dir), entry.Backup), nil
		}
	}
	return "", fmt.Errorf("no held order for a replica with a backup: %d orders, %d replicas", len(ledger.Orders), len(ledger.Replicas))
}

func (c *cluster) keepBackupSecret() {
	ca, err := identity.LoadCA(filepath.Join(c.Dir(), "pki", "ca"))
	c.check(err)
	secret, err := ca.KeyPEM()
	c.check(err, os.WriteFile(filepath.Join(c.Dir(), backupSecret), secret, 0o600))
}

// decryptBackup reads the records of an unpacked off-site host before it runs, and decrypts its backup into a file.
func decryptBackup(dir, into string) error {
	file, err := recordedBackup(dir)
	sealed, unread := os.ReadFile(file)
	secret, unknown := os.ReadFile(filepath.Join(dir, backupSecret))
	if err = errors.Join(err, unread, unknown); err != nil {
		return err
	}
	var plain bytes.Buffer
	return errors.Join(backup.Unseal(&plain, secret, bytes.NewReader(sealed)), os.WriteFile(into, plain.Bytes(), 0o600))
}

// hasWhatVersion9Stored updates the off-site and the local copy, and then serves the share from the local one.
func (c *cluster) hasWhatVersion9Stored() {
	c.t.Helper()
	active := func(ctx context.Context) (dir string, err error) {
		all, err := c.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: shareID(c, "photos")})
		for _, r := range all.GetReplicas() {
			if isWritable(r) == nil {
				return r.GetObserved().GetMountpoint(), nil
			}
		}
		return "", errors.Join(err, errors.New("no replica is writable"))
	}
	c.eventually(time.Minute, "photos is written", func(ctx context.Context) error {
		dir, err := active(ctx)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, "opened"), []byte("opened"), 0o644)
	})
	c.must("replica", "resync", "photos/"+offsiteHost, "--wait")
	c.must("replica", "resync", "photos/"+c.localCopy(), "--wait")
	if out := c.must("replica", "show", "photos/"+offsiteHost); !strings.Contains(out, "in_sync") {
		c.t.Errorf("the off-site copy:\n%s", out)
	}
	c.must("replica", "promote", "photos/"+c.localCopy(), "--wait")
	c.hasFiles("photos", "monday", "tuesday", "opened")
}

// hasWhatVersion11Stored finds the off-site host evacuated, and ends that.
func (c *cluster) hasWhatVersion11Stored() {
	c.t.Helper()
	before := c.must("host", "show", offsiteHost)
	c.must("host", "failback", offsiteHost, "--yes")
	if after := c.must("host", "show", offsiteHost); !strings.Contains(before, "evacuated") || strings.Contains(after, "evacuated") {
		c.t.Errorf("the evacuated host:\n%s\nand after its failback:\n%s", before, after)
	}
}
