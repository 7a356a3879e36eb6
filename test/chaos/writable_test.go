package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"tarn/agent/mirror"
	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// A writable share grows to three replicas, moves a replica, gets one fault of each kind and shrinks to
// one, while clients write and read at all its locations. With -writable, more faults follow the first.
func TestWritable(t *testing.T) {
	m := newMirrored(t)
	t.Logf("repeat with: make chaos SEED=%d GOTESTFLAGS='-run TestWritable$$ -writable %s'", suite.seed, suite.writable)
	first := m.replicas()[0]
	m.grow()
	chance := rand.New(rand.NewPCG(suite.seed, 0))
	m.replace(m.replicas()[1+chance.IntN(2)])
	m.checkRelay()

	for series := range slices.Chunk(drawStrikes(chance), 6) {
		m.series(series)
	}
	for begun := time.Now(); time.Since(begun) < suite.writable; {
		series := drawStrikes(chance)[:1+chance.IntN(5)]
		for i := range series {
			series[i].lasts = between(chance, 0, 2*series[i].lasts)
		}
		m.series(series)
	}

	_, err := m.api.Replicas.DeleteReplica(t.Context(), &tarnv1.DeleteReplicaRequest{Id: first.GetId()})
	m.must(err)
	m.verifyWithoutErrors(1, "deletion of the first replica")
	m.mu.Lock()
	defer m.mu.Unlock()
	t.Logf("%d writes were acknowledged, %d of them new files; %d reads were checked", m.writes, len(m.ledger.files), m.reads)
}

// series causes faults one after the other, without time to heal between them. So only during the first
// must the majority go on: after later ones, clients may wait for an outdated brick to be healed.
func (m *mirrored) series(all []strike) {
	m.t.Helper()
	for i, s := range all {
		m.strike(s, func(spared []string) {
			if m.awaitDrop(); i == 0 {
				m.awaitWrites(spared...)
			}
		})
	}
	m.verify(3)
	m.tell("healed")
}

func (m *mirrored) verifyWithoutErrors(replicas int, event string) {
	m.t.Helper()
	if m.verify(replicas); m.tell(event) > 0 {
		m.t.Errorf("clients got errors during the %s", event)
	}
}

func (m *mirrored) grow() {
	m.t.Helper()
	m.await("both shared files have data", func(context.Context) error {
		var errs []error
		for i := range sharedFiles {
			if m.acknowledged().checkShared(sharedFile(i), nil) == nil {
				errs = append(errs, fmt.Errorf("%s has none", sharedFile(i)))
			}
		}
		return errors.Join(errs...)
	})
	_, err := m.api.Replicas.CreateReplica(m.t.Context(), &tarnv1.CreateReplicaRequest{ShareId: m.share, AvailabilityZone: "az2"})
	m.must(err)
	m.verifyWithoutErrors(3, "growth to three replicas")
}

// replace moves a replica to the fourth host. Its brick has to stay as a divergent copy.
func (m *mirrored) replace(old *tarnv1.Replica) {
	m.t.Helper()
	before := m.verified
	_, err := m.api.Replicas.CreateReplica(m.t.Context(), &tarnv1.CreateReplicaRequest{ShareId: m.share, Replaces: old.GetId()})
	m.must(err)
	m.verifyWithoutErrors(3, "replacement of the replica on "+hostOf(old))
	m.await("the old brick is a divergent copy", func(ctx context.Context) error {
		list, err := m.api.Replicas.ListDivergentCopies(ctx, &tarnv1.ListDivergentCopiesRequest{ShareId: m.share})
		if all := list.GetDivergentCopies(); err != nil || len(all) != 1 || all[0].GetHostId() != old.GetHostId() {
			return errors.Join(err, fmt.Errorf("the copies are %v", all))
		}
		trees, _ := filepath.Glob(m.poolDir(hostOf(old), old.GetPool()) + "/heads/*/brick") // the pattern is valid
		if len(trees) != 1 {
			return fmt.Errorf("its pool has the bricks %q", trees)
		}
		files, err := brickFiles(filepath.Dir(trees[0]))
		return errors.Join(err, before.checkBrick(files))
	})
}

// checkRelay asks for a brick in the name of a replica: its own host is admitted, the fourth host is not.
func (m *mirrored) checkRelay() {
	m.t.Helper()
	all, members := m.replicas(), m.hosts()
	spare := slices.DeleteFunc(m.names(dev.Agent), func(host string) bool { return slices.Contains(members, host) })[0]
	to, err := m.Node(hostOf(all[0]))
	m.must(err)
	for host, want := range map[string]int{hostOf(all[1]): http.StatusSwitchingProtocols, spare: http.StatusForbidden} {
		material, err := identity.LoadMaterial(filepath.Join(m.Dir(), "pki", host))
		m.must(err)
		config := material.ClientConfig(identity.RoleAgent)
		config.NextProtos = []string{"http/1.1"}
		client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		answer, err := client.Get(fmt.Sprintf("https://%s%s?from=%s&to=%s", to.Address(), mirror.Path, all[1].GetId(), all[0].GetId()))
		m.must(err)
		if _ = answer.Body.Close(); answer.StatusCode != want {
			m.t.Errorf("the relay answers %s with %s, want %d", host, answer.Status, want)
		}
	}
}

// Each fault hits a healthy share with the default lease times, once on the host with the service address
// and once on another. The log has the pauses and errors of the clients.
func TestWritablePauses(t *testing.T) {
	if suite.writable == 0 {
		t.Skip("only measures, for minutes: add -writable 1s")
	}
	m := newMirrored(t, "lease", "hosts", "raft")
	m.grow()
	for _, f := range mirrorFaults {
		for x := range 2 {
			m.series([]strike{{mirrorFault: f, x: x, y: x + 1, noControl: f.name == "alone", lasts: f.noticed}})
		}
	}
}

func TestLedgerNoticesLostWrites(t *testing.T) {
	l := ledger{files: []string{"a"}, blocks: map[block]int{{sharedFile(1), 1}: 7}}
	shared := func(data []byte) string { return string(blockData(1)) + string(data) }
	for name, c := range map[string]struct {
		file, shared string
		whole        bool
	}{
		"as acknowledged": {string(fileData("a")), shared(blockData(7)), true},
		"a later write":   {string(fileData("a")), shared(blockData(8)), true},
		"an old block":    {string(fileData("a")), shared(blockData(6)), false},
		"a torn block":    {string(fileData("a")), shared(append(blockData(7)[:512], blockData(6)[512:]...)), false},
		"a short file":    {string(fileData("a")), "", false},
		"an empty file":   {"", shared(blockData(7)), false},
	} {
		if err := l.checkBrick(map[string]string{"a": c.file, sharedFile(0): "", sharedFile(1): c.shared}); (err == nil) != c.whole {
			t.Errorf("%s: %v", name, err)
		}
	}
}
