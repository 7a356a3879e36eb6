package scale

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/assigned"
	"tarn/agent/lease"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	coalesce  = 100 * time.Millisecond
	pollWait  = 30 * time.Second
	fullEvery = 60
)

// The default times of leases and reports, multiplied by -stretch.
func renewEvery() time.Duration  { return stretched(2) }
func reportEvery() time.Duration { return stretched(5) }
func leaseMargin() time.Duration { return stretched(4) }
func leaseWait() time.Duration   { return stretched(15) }

func stretched(seconds int) time.Duration { return time.Duration(seconds**stretch) * time.Second }

// host is an agent without storage. It makes the calls of a real one at the same times, and follows each
// assignment at once.
type host struct {
	fleet       *fleet
	id, session string
	api         *client.Client
	stop        context.CancelFunc
	// news wakes the reports, and wants the renewals.
	news, wants chan struct{}
	last        lease.LastGrant

	mu       sync.Mutex
	assigned assigned.Set
	active   []*tarnv1.LeaseShare // the result of wanted, until the assignments change
	changed  map[string]bool
	granted  map[string]uint64 // the epochs of the leases, by replica
	heads    map[string]uint64 // as last reported, by replica
	until    time.Time         // when the host would stop serving
}

// newHost registers host number n. It calls from an address of its own, since nodes limit each address.
func (f *fleet) newHost(ctx context.Context, n int) (*host, error) {
	h := &host{
		fleet: f, id: uuid.NewString(), session: uuid.NewString(), news: make(chan struct{}, 1), wants: make(chan struct{}, 1),
		changed: map[string]bool{}, granted: map[string]uint64{}, heads: map[string]uint64{},
	}
	certPEM, keyPEM, err := f.ca.IssueKey(identity.Subject{Role: identity.RoleAgent, ID: h.id})
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	conf, ip := f.trust.ClientConfig(identity.RoleControl), net.IPv4(127, 200, byte(n/250), byte(1+n%250))
	conf.NextProtos = []string{"h2"}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	dialer := &tls.Dialer{Config: conf, NetDialer: &net.Dialer{LocalAddr: &net.TCPAddr{IP: ip}, Timeout: 5 * time.Second}}
	if h.api, err = client.New(client.Config{Addresses: f.addresses(), TLS: conf, DialTLS: dialer.DialContext, Attempt: renewEvery()}); err != nil {
		return nil, err
	}
	_, err = h.api.Agent.Register(ctx, &tarnv1.RegisterRequest{Host: &tarnv1.Host{
		Id: h.id, Name: fmt.Sprint("host", n), AvailabilityZone: fmt.Sprint("az", n%zones), Address: ip.String() + ":7410", Backend: "zfs",
		SessionId: h.session, FenceClass: tarnv1.FenceClass_FENCE_CLASS_HELPER,
		Pools: []*tarnv1.Pool{{
			Name: "tank", ReplicationDomain: "fleet", TotalCapacityGib: 10_000, FreeCapacityGib: 10_000, ThinProvisioning: true,
			StorageProtocol: "NFS", Health: "ONLINE", MaxOverSubscriptionRatio: 1,
			ReplicationTypes: []tarnv1.ReplicationType{tarnv1.ReplicationType_REPLICATION_TYPE_READABLE},
		}},
	}})
	return h, err
}

// Run makes the host's calls until ctx ends.
func (h *host) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { h.poll(ctx) })
	loops.Go(func() { h.report(ctx) })
	loops.Go(func() { h.renew(ctx) })
	loops.Go(func() { h.api.KeepConnected(ctx) })
	loops.Wait()
	h.api.Close()
}

func (h *host) wake(c chan<- struct{}) {
	if !h.fleet.filling.Load() {
		loop.Wake(c)
	}
}

// pause waits for d, or until early has a value. It reports whether ctx still lasts.
func pause(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-early:
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

func (h *host) poll(ctx context.Context) {
	for ctx.Err() == nil {
		resp, err := h.api.Agent.Assignments(ctx, &tarnv1.AssignmentsRequest{
			HostId: h.id, AfterRevision: h.assigned.Revision, MaxWait: durationpb.New(pollWait/2 + rand.N(pollWait/2)), TakesChanges: true,
		})
		if err != nil || resp.GetRevision() < h.assigned.Revision {
			pause(ctx, time.Second, nil)
		} else if !resp.GetUnchanged() {
			h.follow(resp)
		}
		if h.fleet.filling.Load() {
			pause(ctx, 10*time.Second+rand.N(10*time.Second), nil)
		}
	}
}

func (h *host) follow(resp *tarnv1.AssignmentsResponse) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last.Forget()
	h.active = nil
	change, err := h.assigned.Take(resp)
	if err != nil {
		h.fleet.b.Error(err)
	}
	for _, a := range change.After {
		if h.changed[a.GetReplicaId()] = true; a.GetRole() == tarnv1.Role_ROLE_ACTIVE && h.granted[a.GetReplicaId()] != a.GetEpoch() {
			h.wake(h.wants)
		}
	}
	h.wake(h.news)
}

func (h *host) renew(ctx context.Context) {
	req := &tarnv1.RenewLeaseRequest{HostId: h.id, SessionId: h.session}
	for sent := time.Now().Add(-rand.N(renewEvery())); pause(ctx, time.Until(sent.Add(renewEvery())), h.wants); {
		if h.fleet.filling.Load() && !h.lacksLease() {
			sent = time.Now()
			continue
		}
		req.Nonce++
		req.Shares, sent = h.wanted(), time.Now()
		limited, cancel := context.WithTimeout(ctx, 2*renewEvery())
		resp, again, err := h.last.Renew(limited, h.api.Agent, req)
		if cancel(); err != nil {
			continue
		}
		if req.Echo = resp.GetToken(); again {
			loop.Wake(h.wants)
		} else {
			h.take(resp, sent)
		}
	}
}

func (h *host) lacksLease() bool {
	wanted := len(h.wanted())
	h.mu.Lock()
	defer h.mu.Unlock()
	return wanted > len(h.granted)
}

func (h *host) wanted() (shares []*tarnv1.LeaseShare) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.active != nil {
		return h.active
	}
	for _, a := range h.assigned.All() {
		if a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
			shares = append(shares, &tarnv1.LeaseShare{ShareId: a.GetShareId(), ReplicaId: a.GetReplicaId(), Epoch: a.GetEpoch()})
		}
	}
	h.active = shares
	return shares
}

func (h *host) take(resp *tarnv1.RenewLeaseResponse, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.granted) > 0 {
		h.fleet.renewed(time.Until(h.until))
	}
	h.until = sent.Add(resp.GetDuration().AsDuration() - leaseMargin())
	for _, s := range resp.GetGranted() {
		if h.granted[s.GetReplicaId()] != s.GetEpoch() {
			h.granted[s.GetReplicaId()], h.changed[s.GetReplicaId()] = s.GetEpoch(), true
			h.fleet.serves(s.GetShareId(), h)
			h.wake(h.news)
		}
	}
}

func (h *host) report(ctx context.Context) {
	var sequence uint64
	whole := time.Now() // when all replicas have to be named
	for due := time.Now().Add(rand.N(reportEvery())); pause(ctx, time.Until(due), h.news); {
		if time.Now().Before(due) {
			pause(ctx, coalesce, nil)
		}
		sequence++
		periodic, full := !time.Now().Before(due), !time.Now().Before(whole)
		if full {
			whole = time.Now().Add(fullEvery*reportEvery() + rand.N(fullEvery*reportEvery()))
		}
		limited, cancel := context.WithTimeout(ctx, 2*reportEvery())
		resp, err := h.api.Agent.Report(limited, h.compose(sequence, full, periodic && !full))
		switch cancel(); {
		case err != nil:
			due = time.Now().Add(time.Second/2 + rand.N(time.Second))
		case periodic || full:
			due = time.Now().Add(reportEvery())
		}
		if resp.GetWantFull() {
			whole = first(whole, time.Now().Add(resp.GetFullAfter().AsDuration()))
		}
		due = first(due, whole)
	}
}

func first(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }

func (h *host) compose(sequence uint64, full, confirms bool) *tarnv1.ReportRequest {
	h.mu.Lock()
	defer h.mu.Unlock()
	req := &tarnv1.ReportRequest{
		HostId: h.id, SessionId: h.session, Sequence: sequence, AssignmentsRevision: h.assigned.Revision, Full: full, RestUnchanged: confirms,
		FenceClass: tarnv1.FenceClass_FENCE_CLASS_HELPER, OrphansKnown: true, SentAt: timestamppb.Now(),
	}
	if full || confirms {
		req.Pools = []*tarnv1.PoolReport{{Name: "tank", TotalCapacityGib: 10_000, FreeCapacityGib: 10_000 - float64(h.assigned.Len()), Health: "ONLINE"}}
	}
	if !full && len(h.changed) == 0 && !h.fleet.writing.Load() {
		return req
	}
	for _, a := range h.assigned.All() {
		if head, _ := h.fleet.head(a.GetShareId()); full || h.changed[a.GetReplicaId()] || head != h.heads[a.GetReplicaId()] {
			req.Replicas = append(req.Replicas, h.obeyed(a))
		}
	}
	clear(h.changed)
	return req
}

// obeyed returns the report of a replica that is as its assignment asks.
func (h *host) obeyed(a *tarnv1.Assignment) *tarnv1.ReplicaReport {
	head, taken := h.fleet.head(a.GetShareId())
	h.heads[a.GetReplicaId()] = head
	r := &tarnv1.ReplicaReport{
		ReplicaId: a.GetReplicaId(), ShareId: a.GetShareId(), ObservedEpoch: a.GetEpoch(), ObservedRole: a.GetRole(), Ready: true,
		HeadGuid: head, HeadCreatedAt: taken, AppliedAccessRevision: a.GetExports().GetRevision(), AppliedSizeGib: a.GetSizeGib(),
		ResyncGeneration: a.GetResyncGeneration(), UsedBytes: 1 << 20, Mountpoint: "/tank/tarn/" + a.GetReplicaId(),
		History: &tarnv1.HistoryExtent{Bytes: 1 << 16},
	}
	r.Exports = []*tarnv1.ReportedExport{{Path: "127.0.0.1:" + r.GetMountpoint()}}
	switch a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		r.Idle, r.Writable = true, h.granted[a.GetReplicaId()] == a.GetEpoch()
		r.Ready = r.GetWritable()
	case tarnv1.Role_ROLE_SECONDARY:
		r.Lag = durationpb.New(time.Second)
	case tarnv1.Role_ROLE_FENCED:
		ack := &tarnv1.DemoteAck{OpId: a.GetOpId(), Epoch: a.GetEpoch(), HeadGuid: head, HeadCreatedAt: taken}
		if r.DemoteAck = ack; a.GetSeal() {
			r.DemoteAck, r.SealAck = nil, ack
		}
	}
	return r
}
