package mirror

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	complete = tarnv1.SlotState_SLOT_STATE_COMPLETE
	leaving  = tarnv1.SlotState_SLOT_STATE_LEAVING
)

// echoEngine has bricks that send back their input.
type echoEngine struct{ Engine }

func (echoEngine) Connect(context.Context, string, Purpose) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() { _, _ = io.Copy(theirs, theirs) }()
	return ours, nil
}

// pair is the relay of the replica "here" on host "h1", and that of the replica "there", which it calls.
type pair struct {
	near, far   *Relay
	here, there *Replica
	address     string
}

// newPair returns two relays. The far one takes each caller for the host callerID.
func newPair(t *testing.T, callerID string) *pair {
	t.Helper()
	p := &pair{far: &Relay{PeerID: func(*http.Request) (string, error) { return callerID, nil }}}
	server := httptest.NewTLSServer(p.far)
	t.Cleanup(server.Close)
	p.address = server.Listener.Addr().String()
	p.near = &Relay{TLS: func(string) *tls.Config { return server.Client().Transport.(*http.Transport).TLSClientConfig.Clone() }}
	p.here, p.there = &Replica{cfg: Config{Dataset: replicate.Config{ReplicaID: "here"}}}, &Replica{cfg: Config{Dataset: replicate.Config{ReplicaID: "there"}, Engine: echoEngine{}}}
	t.Cleanup(p.near.register(p.here))
	t.Cleanup(p.far.register(p.there))
	p.here.assigned = p.members(complete)
	p.there.inbound.allow(p.members(complete))
	return p
}

// members returns an assignment in which the slot of "here" has the given state.
func (p *pair) members(state tarnv1.SlotState) *tarnv1.Assignment {
	return &tarnv1.Assignment{Role: tarnv1.Role_ROLE_ACTIVE, Mirror: &tarnv1.Mirror{Slots: []*tarnv1.MirrorSlot{
		{ReplicaId: "here", HostId: "h1", State: state}, {ReplicaId: "there", HostId: "h2", State: complete, Address: p.address}, {},
	}}}
}

func echoes(t *testing.T, dial Dialer) net.Conn {
	t.Helper()
	conn, err := dial(t.Context(), "here", "there", ForClients)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	sent := strings.Repeat("a write ", 100_000)
	go func() { _, _ = io.WriteString(conn, sent) }()
	if got, err := io.ReadAll(io.LimitReader(conn, int64(len(sent)))); err != nil || string(got) != sent {
		t.Fatalf("%d of %d bytes came back: %v", len(got), len(sent), err)
	}
	return conn
}

// ends waits for the end of a connection.
func ends(t *testing.T, conn net.Conn) {
	t.Helper()
	if n, err := conn.Read(make([]byte, 1)); err == nil {
		t.Errorf("read %d bytes from a connection that should have ended", n)
	}
}

func refused(t *testing.T, p *pair, why string) {
	t.Helper()
	if _, err := p.near.Dial(t.Context(), "here", "there", ForClients); err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("%s: %v", why, err)
	}
}

func TestRelayAdmitsOnlyTheHostsOfTheShare(t *testing.T) {
	refused(t, newPair(t, "stranger"), "another host names a member's replica")
	refused(t, newPair(t, ""), "a caller without a host")

	p := newPair(t, "h1")
	conn := echoes(t, p.near.Dial)
	replaced := p.members(complete)
	replaced.Mirror.Slots[0].ReplicaId = "successor"
	p.there.inbound.allow(replaced)
	ends(t, conn)
	refused(t, p, "a replaced replica")
	p.there.inbound.allow(p.members(tarnv1.SlotState_SLOT_STATE_MARKING))
	refused(t, p, "a brick that must not run yet")
}

func TestLeavingHostIsAdmittedOnceItKnows(t *testing.T) {
	p := newPair(t, "h1")
	conn := echoes(t, p.near.Dial)
	p.there.inbound.allow(p.members(leaving))
	ends(t, conn)
	refused(t, p, "it has not heard of its deletion")
	p.here.assigned, p.here.engine = p.members(leaving), &tarnv1.ReplicaReport{Writable: true}
	refused(t, p, "it still serves clients")
	p.here.engine = &tarnv1.ReplicaReport{}
	echoes(t, p.near.Dial)
}

func TestSeverEndsTheConnectionsToAHost(t *testing.T) {
	p := newPair(t, "h1")
	conn := echoes(t, p.near.Dial)
	p.near.Sever("h2")
	ends(t, conn)
}

func TestHelperDialsThroughTheAgent(t *testing.T) {
	p, dir := newPair(t, "h1"), t.TempDir()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	served := make(chan error, 1)
	go func() { served <- p.near.ServeHelper(ctx, dir) }()
	for { // until the socket listens
		if _, err := DialAgent(dir)(ctx, "here", "unknown", ForClients); strings.Contains(err.Error(), "no member") {
			break
		} else if len(served) > 0 {
			t.Fatal(<-served)
		}
	}
	conn := echoes(t, DialAgent(dir))
	stop()
	ends(t, conn)
	if err := <-served; err != nil {
		t.Error(err)
	}
}

func TestSnapshotWaitsForTheBarrier(t *testing.T) {
	a := &tarnv1.Assignment{Snapshots: []*tarnv1.WantedSnapshot{{SnapshotId: "old", Guid: 7}, {SnapshotId: "new"}}}
	for barrier, want := range map[string]int{"": 1, "other": 1, "new": 2} {
		if got := forDataset(a, &tarnv1.ReplicaReport{Mirror: &tarnv1.MirrorReport{Barrier: barrier}}).GetSnapshots(); len(got) != want {
			t.Errorf("with the barrier for %q the dataset is to have %v", barrier, got)
		}
	}
}
