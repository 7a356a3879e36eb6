package mirror

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Timeout is how long a connection between two hosts may be without an acknowledgement of TCP.
const Timeout = 3 * time.Second

// Path is the route of the relay on an agent's stream port. A request names the replicas from and to.
// After the answer 101 the connection carries the engine's own protocol.
const Path = "/v1/mirror"

var errNotHere = errors.New("the replica does not run on this host")

// Relay carries the connections between the engines of different hosts over mutual TLS. A connection
// lasts until its caller is revoked or leaves the share. It outlasts the certificate with which it
// began, because all links of a host would end together, and its clients would lose their locks.
type Relay struct {
	// TLS returns the configuration for calling a host. It must reject every other identity.
	TLS func(hostID string) *tls.Config
	// PeerID returns the id of the calling host, or an error if it is not a valid agent.
	PeerID func(*http.Request) (string, error)

	replicas sync.Map // *Replica by id
	dialed   sync.Map // host id by *outbound
}

// register makes a replica known, until the returned function is called.
func (r *Relay) register(replica *Replica) (end func()) {
	r.replicas.Store(replica.cfg.Dataset.ReplicaID, replica)
	return func() {
		r.replicas.CompareAndDelete(replica.cfg.Dataset.ReplicaID, replica)
		replica.inbound.allow(nil)
	}
}

func (r *Relay) replica(id string) (*Replica, error) {
	if replica, ok := r.replicas.Load(id); ok {
		return replica.(*Replica), nil
	}
	return nil, errNotHere
}

// Dial is the Dialer of an engine in this process.
func (r *Relay) Dial(ctx context.Context, from, to string, purpose Purpose) (net.Conn, error) {
	replica, err := r.replica(from)
	if err != nil {
		return nil, err
	}
	s := replica.state()
	i, _ := Slot(s.assigned.GetMirror(), to)
	if i < 0 || to == "" {
		return nil, fmt.Errorf("replica %q is no member of the share", to)
	}
	_, own := Slot(s.assigned.GetMirror(), from)
	leaving := own == tarnv1.SlotState_SLOT_STATE_LEAVING && !s.engine.GetWritable()
	slot := s.assigned.GetMirror().GetSlots()[i]

	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	dialer := tls.Dialer{Config: r.TLS(slot.GetHostId())}
	dialer.Config.NextProtos = []string{"http/1.1"}
	conn, err := dialer.DialContext(ctx, "tcp", slot.GetAddress())
	if err != nil {
		return nil, err
	}
	query := url.Values{"from": {from}, "to": {to}, "leaving": {strconv.FormatBool(leaving)}, string(purpose): {"true"}}
	if err := errors.Join(failFast(conn), upgrade(ctx, conn, query)); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("reach the brick at %s: %w", slot.GetAddress(), err)
	}
	out := &outbound{Conn: conn, relay: r}
	r.dialed.Store(out, slot.GetHostId())
	return out, nil
}

// outbound is a connection to another host's brick.
type outbound struct {
	net.Conn
	relay *Relay
}

// Close closes the connection without TLS's farewell, which would wait for a host that is lost.
func (o *outbound) Close() error {
	o.relay.dialed.Delete(o)
	return bare(o.Conn).Close()
}

// Sever closes all connections that were opened to a host.
func (r *Relay) Sever(hostID string) {
	for conn, host := range r.dialed.Range {
		if host == hostID {
			_ = conn.(*outbound).Close()
		}
	}
}

// upgrade requests a brick on conn, and returns when the connection is ready for the engine.
func upgrade(ctx context.Context, conn net.Conn, query url.Values) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://tarn"+Path+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tarn-mirror"}}
	deadline, _ := ctx.Deadline()
	if err := errors.Join(conn.SetDeadline(deadline), req.Write(conn)); err != nil {
		return err
	}
	// A brick never speaks first, so the buffer takes nothing from the engine.
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 4<<10)), req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		text, _ := io.ReadAll(resp.Body) // the status alone is enough
		return fmt.Errorf("%s: %q", resp.Status, text)
	}
	return conn.SetDeadline(time.Time{})
}

// ServeHTTP connects another host to a brick of this one.
func (r *Relay) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	query := req.URL.Query()
	c := caller{replicaID: query.Get("from"), leaving: query.Get("leaving") == "true"}
	replica, err := r.replica(query.Get("to"))
	if err == nil {
		c.hostID, err = r.PeerID(req)
	}
	if err != nil || replica.inbound.check(c) != nil { // one answer, so that it tells nothing about other shares
		http.Error(w, errNotAdmitted.Error(), http.StatusForbidden)
		return
	}
	brick, err := replica.cfg.Engine.Connect(req.Context(), replica.state().mountpoint, purposeOf(query))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer brick.Close()
	leave, err := replica.inbound.enter(brick, c)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	defer leave()
	splice(w, brick)
}

// splice answers a request with 101, and copies between its connection and other until either ends.
func splice(w http.ResponseWriter, other net.Conn) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return // the server answers with an empty 200, which the caller takes as a refusal
	}
	end := func() { _, _ = bare(conn).Close(), other.Close() }
	defer end()
	if errors.Join(conn.SetDeadline(time.Time{}), failFast(conn)) != nil {
		return
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tarn-mirror\r\n\r\n"); err != nil {
		return
	}
	var both sync.WaitGroup
	for _, way := range [][2]net.Conn{{conn, other}, {other, conn}} {
		both.Go(func() {
			defer end()
			// The wrappers hide WriteTo and ReadFrom, which would use a smaller buffer of their own.
			_, _ = io.CopyBuffer(struct{ io.Writer }{way[0]}, struct{ io.Reader }{way[1]}, make([]byte, 128<<10))
		})
	}
	both.Wait()
}
