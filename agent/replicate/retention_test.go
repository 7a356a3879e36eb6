package replicate

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func version(guid int, name string, refs int) zfs.Version {
	return zfs.Version{Kind: zfs.KindSnapshot, Dataset: "p/d", Name: name, GUID: zfs.GUID(guid), CreateTXG: uint64(guid), UserRefs: refs}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// chain is a source and its receivers, driven by hand one operation at a time.
type chain struct {
	source    *Worker
	receivers []*Worker
	client    *stream.Client
	src       *tarnv1.Source
	seq       int
}

func bare(fs *memzfs.Host, replica string, role tarnv1.Role, peers ...*tarnv1.Peer) *Worker {
	w := &Worker{
		cfg: Config{ReplicaID: replica, ShareID: "share", Pool: testPool, Base: testBase, Engine: fs, KeepRecent: 1, AwayBudget: time.Hour, Hooks: Hooks{}.withDefaults()},
		l:   layout{pool: testPool, base: testBase, share: "share", replica: replica}, log: slog.New(slog.DiscardHandler),
		errorsOf: map[string]string{},
	}
	w.pruner = w.newPruner()
	w.s.a = &tarnv1.Assignment{
		ReplicaId: replica, ShareId: "share", Epoch: 1, Role: role, Peers: peers, Keep: &tarnv1.KeepPolicy{Claims: []string{"other."}},
	}
	return w
}

func newChain(t *rapid.T, receivers int) *chain {
	fs := memzfs.New(1, testPool)
	c := &chain{}
	var peers []*tarnv1.Peer
	for i := range receivers {
		id := fmt.Sprintf("r%d", i)
		peers = append(peers, &tarnv1.Peer{ReplicaId: id, HostId: "peer"})
		c.receivers = append(c.receivers, bare(memzfs.New(uint64(i+2), testPool), id, tarnv1.Role_ROLE_SECONDARY))
	}
	c.source = bare(fs, "src", tarnv1.Role_ROLE_ACTIVE, peers...)
	if err := fs.Create(t.Context(), c.source.l.dataset(), nil, true); err != nil {
		t.Fatal(err)
	}
	for _, r := range c.receivers {
		if err := r.cfg.Engine.Create(t.Context(), testRoot, nil, true); err != nil {
			t.Fatal(err)
		}
	}
	srv, err := stream.NewServer(stream.Config{
		Engine: fs, Board: stream.NewBoard(), Logger: slog.New(slog.DiscardHandler),
		PeerID: func(*http.Request) (string, error) { return "peer", nil },
		Authorize: func(string, string, string) (stream.Grant, error) {
			return stream.Grant{Dataset: c.source.l.dataset(), Epoch: 1}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.source.cfg.Settle = srv.Settle
	hs := httptest.NewUnstartedServer(srv)
	hs.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	hs.StartTLS()
	t.Cleanup(hs.Close)
	conf := hs.Client().Transport.(*http.Transport).TLSClientConfig
	c.client, err = stream.NewClient(stream.ClientConfig{TLS: func(string) *tls.Config { return conf }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.client.Close)
	c.src = &tarnv1.Source{ReplicaId: "src", HostId: "src", Address: strings.TrimPrefix(hs.URL, "https://")}
	return c
}

func (c *chain) snapshot(t *rapid.T, name string) {
	c.seq++
	if err := c.source.cfg.Engine.Snapshot(t.Context(), fmt.Sprintf("%s@%s%d", c.source.l.dataset(), name, c.seq)); err != nil {
		t.Fatal(err)
	}
}

// pull does a step of receiver r and dies where told: 0 after asking, 1 after
// receiving, 2 not at all.
func (c *chain) pull(t *rapid.T, r *Worker, end int) {
	fs := r.cfg.Engine.(*memzfs.Host)
	_, list, _ := fs.Peek(r.l.dataset())
	r.s.f = facts{versions: list}
	p, err := c.client.Pull(t.Context(), stream.Request{Source: c.src, Share: "share", Replica: r.cfg.ReplicaID, Epoch: 1, Have: r.s.f.versions.GUIDs()})
	if err != nil {
		t.Fatalf("pull of %s: %v", r.cfg.ReplicaID, err)
	}
	defer p.Close()
	if end == 0 || p.Step.UpToDate() {
		return
	}
	if err := fs.Receive(t.Context(), zfs.ReceiveRequest{Target: r.l.dataset() + "@" + p.Step.ToName}, io.Reader(p)); err != nil {
		t.Fatalf("receive of %s: %v", r.cfg.ReplicaID, err)
	}
	if end == 1 {
		return
	}
	_, list, _ = fs.Peek(r.l.dataset())
	r.s.f.versions = list
	if err := r.holdLast(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestRetentionNeverBreaksTheChain: source and receivers snapshot, pull, die and
// prune in any order; every receiver can go on from its newest snapshot.
func TestRetentionNeverBreaksTheChain(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newChain(t, 2)
		c.snapshot(t, "tarn.")
		receiver := rapid.SampledFrom(c.receivers)
		prune := func(w *Worker) {
			if _, list, ok := w.cfg.Engine.(*memzfs.Host).Peek(w.l.dataset()); ok && len(list) > 0 {
				if err := w.prune(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"snapshot":      func(t *rapid.T) { c.snapshot(t, "tarn.") },
			"user snapshot": func(t *rapid.T) { c.snapshot(t, naming.UserPrefix) },
			// Another tool's, which the policy claims.
			"foreign snapshot": func(t *rapid.T) { c.snapshot(t, "other.") },
			"pull":             func(t *rapid.T) { c.pull(t, receiver.Draw(t, "receiver"), rapid.IntRange(0, 2).Draw(t, "end")) },
			"prune source": func(t *rapid.T) {
				// Some peers count as away at once: bookmarks take the place of their bases.
				c.source.cfg.AwayBudget = rapid.SampledFrom([]time.Duration{time.Hour, 1}).Draw(t, "budget")
				c.source.pruner = c.source.newPruner()
				prune(c.source)
			},
			"prune receiver": func(t *rapid.T) {
				prune(receiver.Draw(t, "receiver"))
			},
			"": func(t *rapid.T) { c.check(t) },
		})
	})
}

func (c *chain) check(t *rapid.T) {
	_, source, _ := c.source.cfg.Engine.(*memzfs.Host).Peek(c.source.l.dataset())
	for _, r := range c.receivers {
		_, target, _ := r.cfg.Engine.(*memzfs.Host).Peek(r.l.dataset())
		_, rel := zfs.IncrementalBase(source, target)
		if rel == zfs.RelationDiverged || rel == zfs.RelationUnrelated {
			t.Fatalf("%s is %v: source %v, receiver %v", r.cfg.ReplicaID, rel, source, target)
		}
	}
}

// TestUpkeepOfIdleReplicas: a look at many replicas that need nothing costs two listings of
// their pool, and none of each.
func TestUpkeepOfIdleReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memzfs.New(1, testPool)
		survey := inventory.New(fs, testRoot)
		var all []*Worker
		for i := range 10 {
			w := bare(fs, fmt.Sprintf("r%d", i), tarnv1.Role_ROLE_SECONDARY)
			w.cfg.Inventory = survey
			w.pruner = w.newPruner()
			check(t, fs.Create(t.Context(), w.l.dataset(), nil, true))
			check(t, fs.Snapshot(t.Context(), w.l.dataset()+"@tarn.1"))
			check(t, fs.Hold(t.Context(), naming.HoldLast+w.cfg.ReplicaID, w.l.dataset()+"@tarn.1"))
			all = append(all, w)
		}
		for _, w := range all {
			check(t, w.runRetention(t.Context(), false))
		}
		time.Sleep(maintainEvery)
		ops := counted(fs)
		for _, w := range all {
			check(t, w.runRetention(t.Context(), false))
		}
		total := 0
		for _, n := range ops {
			total += n
		}
		if total != 2 {
			t.Errorf("ten idle replicas cost %v", ops)
		}
	})
}

// counted counts the operations on a host by their verb.
func counted(fs *memzfs.Host) map[string]int {
	ops := map[string]int{}
	fs.Before = func(_ int, op, _ string) error { ops[op]++; return nil }
	return ops
}
