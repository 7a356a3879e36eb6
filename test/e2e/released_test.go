package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// madeIn is where the clusters of testdata's archives were made: their files name it.
const madeIn = "/tmp/compat/c"

// stored describes each archive: its command version, the GUID of its divergent copy, and the number of
// mounted replicas that have a replica state. The share "alone" has no type with replication in the first.
var stored = map[string]struct {
	version       uint32
	divergentCopy string
	replicas      int
}{
	"c0f5323.tar.gz":  {raftfsm.Version6, "3034245851139422501", 2},
	"074b574.tar.gz":  {raftfsm.Version7, "13473090479733415180", 3},
	"d900d7c.tar.gz":  {raftfsm.Version8, "423692065491820515", 6},
	"1ce155b7.tar.gz": {raftfsm.Version9, "3609053184990976443", 7},
	"8227943f.tar.gz": {raftfsm.Version10, "12537886356316154415", 7},
	"a4920feb.tar.gz": {raftfsm.Version11, "16095424091708967543", 7},
	"f1698c79.tar.gz": {raftfsm.Version12, "9204141413242548801", 7},
	"04762687.tar.gz": {raftfsm.Version13, "6484883681936834264", 7},
	"455339e8.tar.gz": {raftfsm.Version14, "2799772354789637524", 7},
}

// TestReleased opens what released builds stored: a cluster with two shares, a copy, a
// snapshot, a rule, a user, a planned promotion, and a forced one that left a divergent copy.
// From command version 8 on it also has a dataset in place, a group and a receiver of notifications.
// From version 9 on it has a local copy, and an off-site host with its records and an encrypted backup.
// From version 10 on it has a backup of a dataset, with a marked state.
// From version 11 on the off-site host is evacuated.
// From version 12 on the agents have saved their assignments.
// released/COMMIT.tar.gz has the state directory of `tarn dev`, without its certificates,
// and a backup of the same state.
func TestReleased(t *testing.T) {
	archives, err := filepath.Glob(filepath.Join("released", "*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Fatalf("no archives of released builds: %v", err)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) { opensReleased(t, archive) })
	}
}

func opensReleased(t *testing.T, archive string) {
	if os.Getenv("TARN_E2E") == "" {
		t.Skip("skipped: starts a cluster; run make suite-e2e")
	}
	dir := t.TempDir()
	err := errors.Join(os.Mkdir(filepath.Join(dir, "logs"), 0o700), os.Mkdir(filepath.Join(dir, "run"), 0o700), unpack(archive, dir))
	if err != nil {
		t.Fatal(err)
	}
	processes, err := dev.Open(dir, suite.binary)
	if err != nil {
		t.Fatal(err)
	}
	if err := certify(processes); err != nil {
		t.Fatal(err)
	}
	want, backups := stored[filepath.Base(archive)], []string{filepath.Join(dir, "backup")}
	if want.version >= raftfsm.Version9 {
		backups = append(backups, filepath.Join(dir, "decrypted"))
		if err := decryptBackup(dir, backups[1]); err != nil {
			t.Fatal(err)
		}
	}
	c := run(t, processes)
	c.eventually(time.Minute, "all replicas are well", func(ctx context.Context) error { return c.allWell(ctx, want.replicas) })
	c.copiesNewFile()
	c.reachesVersion(raftfsm.CommandVersion)
	c.hasWhatWasStored(want.divergentCopy)
	if want.version >= raftfsm.Version8 {
		c.hasWhatVersion8Stored()
	}
	if want.version >= raftfsm.Version9 {
		c.hasWhatVersion9Stored()
	}
	c.must("replica", "promote", "web/az2", "--wait")
	c.hasFiles("web", "docs/first.txt", "docs/second.txt", "docs/third.txt", "docs/fourth.txt")
	if want.version >= raftfsm.Version10 {
		c.hasWhatVersion10Stored()
	}
	if want.version >= raftfsm.Version11 {
		c.hasWhatVersion11Stored()
	}
	for _, file := range backups {
		if out := c.must("operator", "snapshot", "inspect", file); !strings.Contains(out, "checksum right") {
			t.Errorf("%s: %s", file, out)
		}
	}
}

// copiesNewFile writes to the share web, and waits until its copy is in sync with that. The stored in_sync
// is not enough: it gives way for a moment, since the copy's newest snapshot is as old as the archive.
func (c *cluster) copiesNewFile() {
	c.t.Helper()
	web := shareID(c, "web")
	if err := os.WriteFile(filepath.Join(c.replicaAt(web, "az1", isWritable).GetObserved().GetMountpoint(), "new.txt"), []byte("new"), 0o644); err != nil {
		c.t.Fatal(err)
	}
	c.must("replica", "resync", "web/az2")
	c.replicaAt(web, "az2", func(r *tarnv1.Replica) error {
		_, err := os.Stat(filepath.Join(r.GetObserved().GetMountpoint(), "new.txt"))
		if time.Since(r.GetObserved().GetHeadCreatedAt().AsTime()) > 10*time.Minute || r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
			return errors.New("it is not in sync with a new snapshot")
		}
		return err
	})
}

// hasWhatWasStored compares with what the released build showed.
func (c *cluster) hasWhatWasStored(divergentCopy string) {
	c.t.Helper()
	for command, want := range map[string]string{
		"share show web":          "team=blue",
		"share show alone":        "2 GiB",
		"snapshot list":           "before",
		"access list web":         "127.0.0.0/8",
		"quota show":              "shares",
		"user list":               "dave",
		"replica divergent list":  divergentCopy,
		"replica show web/az2":    "in_sync",
		"replica show web/active": "az1",
	} {
		if out := c.must(strings.Fields(command)...); want == "" || !strings.Contains(out, want) {
			c.t.Errorf("tarn %s lacks %q:\n%s", command, want, out)
		}
	}
	c.hasFiles("web", "docs/first.txt", "docs/second.txt", "docs/third.txt", "docs/fourth.txt")
	c.hasFiles("alone", "alone.txt")
}

// hasFiles looks for files with something in them on the share's active replica.
func (c *cluster) hasFiles(share string, names ...string) {
	c.t.Helper()
	answer, err := c.api.Shares.ListShares(c.t.Context(), &tarnv1.ListSharesRequest{Name: share})
	if err != nil || len(answer.GetShares()) != 1 {
		c.t.Fatalf("share %s: %v, %v", share, answer, err)
	}
	s := answer.GetShares()[0]
	r, err := c.api.Replicas.GetReplica(c.t.Context(), &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(r.GetObserved().GetMountpoint(), name))
		if err != nil || len(text) == 0 {
			testenv.Broken(c.t, "%s of %s: %d bytes, %v", name, share, len(text), err)
		}
	}
}

// unpack writes an archive below dir. What is read-only becomes so at the end.
func unpack(archive, dir string) error {
	packed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	plain, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	modes := map[string]os.FileMode{}
	for r := tar.NewReader(plain); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		modes[path] = h.FileInfo().Mode().Perm()
		if h.FileInfo().IsDir() {
			err = os.MkdirAll(path, 0o700)
		} else {
			err = unpackFile(r, path, dir)
		}
		if err != nil {
			return err
		}
	}
	for path, mode := range modes {
		if err := os.Chmod(path, mode); err != nil {
			return err
		}
	}
	return nil
}

func unpackFile(r io.Reader, path, dir string) error {
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if ext := filepath.Ext(path); ext == ".toml" || ext == ".json" {
		data = bytes.ReplaceAll(data, []byte(madeIn), []byte(dir))
	}
	return os.WriteFile(path, data, 0o600)
}

// certify gives the nodes of an unpacked cluster certificates that are valid today.
func certify(c *dev.Cluster) error {
	ca, err := identity.NewCA("dev")
	if err != nil {
		return err
	}
	pki := func(name string) string { return filepath.Join(c.Dir(), "pki", name) }
	issue := func(name string, s identity.Subject) error {
		cert, key, err := ca.IssueKey(s)
		if err != nil {
			return err
		}
		return identity.SaveNode(pki(name), ca.CertPEM(), cert, key)
	}
	for _, n := range c.Nodes() {
		role, file := identity.RoleAgent, "host_id"
		if n.Kind == dev.Control {
			role, file = identity.RoleControl, "raft/server-id"
		}
		id, err := os.ReadFile(filepath.Join(c.Dir(), "nodes", n.Name, file))
		if err != nil {
			return err
		}
		subject := identity.Subject{Role: role, ID: strings.TrimSpace(string(id)), IPs: []net.IP{net.ParseIP(n.IP)}}
		if n.Name == offsiteHost {
			subject.Role, subject.IPs = identity.RoleOffsite, nil
		}
		if err := errors.Join(issue(n.Name, subject), os.WriteFile(filepath.Join(pki(n.Name), "gossip.key"),
			[]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"), 0o600)); err != nil {
			return err
		}
		if n.Kind == dev.Control {
			if err := ca.Save(pki(n.Name)); err != nil {
				return err
			}
		}
	}
	config := "addresses = [\"" + c.Nodes()[0].Address() + "\"]\npki = \"pki/operator\"\nproject = \"default\"\n"
	return errors.Join(issue("operator", identity.Subject{Role: identity.RoleOperator, ID: uuid.NewString()}),
		os.WriteFile(c.ClientConfig(), []byte(config), 0o600))
}
