package agent

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"tarn/controlplane/client"
	"tarn/controlplane/identity"
)

// callTimeout bounds one call to the control plane with all its attempts.
const callTimeout = 10 * time.Second

// nodesFile below the data directory has the addresses of all control-plane nodes.
const nodesFile = "control_nodes"

// controlLink is the way to the control plane, for one session of one host.
type controlLink struct {
	ControlPlane
	host, session string
	client        *client.Client
	dialer        *identity.Dialer // of client
	// requests counts calls by procedure and result.
	requests *prometheus.CounterVec
	// answered is when the control plane last did, in Unix nanoseconds; 0: never.
	answered atomic.Int64
	// registered is the index of the log at which this session was registered; 0: not yet.
	registered atomic.Uint64
}

// newControlLink calls nobody. One attempt takes no longer than a lease can spare, so that
// a node that hangs is left in time.
func newControlLink(cfg Config, material *identity.Material, revoked *identity.Revocations, requests *prometheus.CounterVec) (*controlLink, error) {
	session, err := uuid.NewV7()
	if err != nil {
		return nil, fmt.Errorf("make session id: %w", err)
	}
	conf := material.ClientConfig(identity.RoleControl)
	conf.NextProtos = []string{"h2"}
	c := &controlLink{host: material.Identity().ID, session: session.String(), dialer: identity.NewDialer(conf, revoked.Check), requests: requests}
	c.client, err = client.New(client.Config{
		Addresses: cfg.Join, Learns: true, NodesFile: filepath.Join(cfg.DataDir, nodesFile),
		TLS: conf, DialTLS: c.dialer.DialTLS, Attempt: cfg.Lease.Renew, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	if c.ControlPlane = cfg.ControlPlane; c.ControlPlane == nil {
		c.ControlPlane = c.client.Agent
	}
	return c, nil
}

// silence is an error if the control plane has not answered for longer than limit.
func (c *controlLink) silence(limit time.Duration) error {
	since := time.Since(time.Unix(0, c.answered.Load()))
	if since <= limit {
		return nil
	}
	return fmt.Errorf("the control plane has not answered for %s; its nodes are %s", since.Round(time.Second), strings.Join(c.client.Nodes(), ", "))
}

// call makes one bounded call to the control plane, counts it and notes when the
// control plane last answered.
func call[Req, Resp any](ctx context.Context, c *controlLink, procedure string, timeout time.Duration,
	method func(context.Context, Req) (Resp, error), req Req,
) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := method(ctx, req)
	result := "ok"
	if err != nil {
		result = "failed"
	} else {
		c.answered.Store(time.Now().UnixNano())
	}
	c.requests.WithLabelValues(procedure, result).Inc()
	return resp, err
}
