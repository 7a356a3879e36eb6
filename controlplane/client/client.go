package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"tarn/proto/tarn/v1/tarnv1connect"
)

const (
	// ProjectHeader names the project that an operator works in.
	ProjectHeader = "Tarn-Project"
	// ReasonHeader says why, for the audit log.
	ReasonHeader = "Tarn-Reason"
	// KeyHeader names a request for all its attempts: a UUID, new for each request. What
	// is asked for again under its key is done once, and answered as the first time.
	KeyHeader = "Tarn-Idempotency-Key"
	// DirectHeader, with any value, has a node refuse what only the leader answers, and not
	// pass it on.
	DirectHeader = "Tarn-Direct"
	// KeepsKeysHeader comes with every answer of a cluster that remembers keys, which it
	// does for 10 minutes.
	KeepsKeysHeader = "Tarn-Keeps-Keys"
	// NodesHeader, with any value, asks for the addresses of all control-plane nodes. The leader's
	// answer has them under the same name, separated by spaces.
	NodesHeader = "Tarn-Nodes"
	// WarningHeader comes with an answer that its caller should look at twice: a sentence in
	// Go's quotes, for each warning one.
	WarningHeader = "Tarn-Warning"
	// RetryAfterHeader comes with an error that a later attempt need not meet: whole seconds.
	RetryAfterHeader = "Retry-After"

	defaultAttempt  = 10 * time.Second
	defaultPatience = 30 * time.Second
	// maxResponse bounds an answer: a full page of shares with much metadata.
	maxResponse = 64 << 20
)

// Config says whom to call, and as whom.
type Config struct {
	// StaleAfter, if set, is how long a read waits for a leader. Then any node answers from its own
	// state, and Warn is told so.
	StaleAfter time.Duration
	// Addresses are host:port of control-plane nodes, at least one. One that
	// answers is enough: the leader's address is learned.
	Addresses []string
	// Learns says that Client.Learn will name nodes, so that Addresses may be empty.
	Learns bool
	// NodesFile makes the client learn all nodes from answers, and keep their addresses in this
	// file for the next client with the same Addresses. Empty: it learns only of leaders.
	NodesFile string
	// TLS carries the caller's certificate and verifies the server; required.
	// It is cloned.
	TLS *tls.Config
	// DialTLS opens connections in place of one's own dialling and handshake with TLS: of
	// http.Transport.DialTLSContext, with HTTP/2 on the ALPN list. Nil: the client's own.
	DialTLS func(ctx context.Context, network, addr string) (net.Conn, error)
	// Project is sent by operators as the project to work in; others leave it empty.
	Project string
	// Token is a user token, sent with every call in place of a certificate; empty for none.
	Token string
	// Reason is sent with every call, for the audit log: at most 255 bytes of printable text.
	Reason string
	// Attempt bounds one try of one call, not counting a long poll's wait. Zero: 10 s.
	Attempt time.Duration
	// Patience bounds all tries of a call whose context has no deadline, again
	// without a long poll's wait. Zero: 30 s.
	Patience time.Duration
	// Reach bounds all tries of a client that has never reached a node, while no address
	// takes a connection. Zero: Patience.
	Reach time.Duration
	// Logger receives one debug line per repeated attempt. Nil: none.
	Logger *slog.Logger
	// Warn is told what an answer warns of, from any goroutine that calls. Nil: nobody is.
	Warn func(text string)
}

func (c *Config) check() error {
	if len(c.Addresses) == 0 && !c.Learns {
		return errors.New("client needs at least one control-plane address")
	}
	for _, a := range c.Addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("control-plane address %q: %w", a, err)
		}
	}
	if c.TLS == nil {
		return errors.New("client needs a TLS configuration: there is no mode without")
	}
	if c.Attempt < 0 || c.Patience < 0 || c.Reach < 0 {
		return errors.New("client time limits must not be negative")
	}
	return nil
}

func (c *Config) defaults() {
	c.Attempt = cmp.Or(c.Attempt, defaultAttempt)
	c.Patience = cmp.Or(c.Patience, defaultPatience)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// Client has one field per service of tarn.v1. Safe for concurrent use.
type Client struct {
	ShareTypes  tarnv1connect.ShareTypeServiceClient
	Shares      tarnv1connect.ShareServiceClient
	Replicas    tarnv1connect.ReplicaServiceClient
	Snapshots   tarnv1connect.SnapshotServiceClient
	AccessRules tarnv1connect.AccessRuleServiceClient
	Locks       tarnv1connect.LockServiceClient
	Addresses   tarnv1connect.AddressPoolServiceClient
	Networks    tarnv1connect.ShareNetworkServiceClient
	Quotas      tarnv1connect.QuotaServiceClient
	Messages    tarnv1connect.MessageServiceClient
	Hosts       tarnv1connect.HostServiceClient
	Operator    tarnv1connect.OperatorServiceClient
	Agent       tarnv1connect.AgentServiceClient
	Join        tarnv1connect.JoinServiceClient

	transport *http.Transport
	nodes     *nodes
}

// Learn names nodes that the client may ask besides the configured ones, and the leader, ""
// if nobody knows. A wrong address costs an attempt: nodes show certificates.
func (c *Client) Learn(addresses []string, leader string) { c.nodes.learn(addresses, leader) }

// Nodes returns the addresses that the client knows, the configured ones first.
func (c *Client) Nodes() []string { return c.nodes.all() }

// New returns a client that has not yet called anybody. Close it after use.
func New(cfg Config) (*Client, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	cfg.defaults()
	cfg.Addresses = slices.Clone(cfg.Addresses)
	transport := newTransport(cfg.TLS)
	transport.DialTLSContext = cfg.DialTLS
	follow := &follower{cfg: cfg, nodes: newNodes(slices.Clone(cfg.Addresses)), keeps: new(atomic.Bool), reached: new(atomic.Bool)}
	if cfg.NodesFile != "" {
		follow.nodes.setMembers(cfg.keptNodes())
	}
	return assemble(transport, follow), nil
}

func assemble(transport *http.Transport, follow *follower) *Client {
	caller := targeted{transport}
	// The host part is replaced per attempt by targeted.
	const base = "https://control-plane"
	opts := connect.WithClientOptions(
		connect.WithInterceptors(follow),
		connect.WithReadMaxBytes(maxResponse),
		// Nodes are near each other: compressing costs more than it saves.
		connect.WithAcceptCompression("gzip", nil, nil),
	)
	return &Client{
		ShareTypes:  tarnv1connect.NewShareTypeServiceClient(caller, base, opts),
		Shares:      tarnv1connect.NewShareServiceClient(caller, base, opts),
		Replicas:    tarnv1connect.NewReplicaServiceClient(caller, base, opts),
		Snapshots:   tarnv1connect.NewSnapshotServiceClient(caller, base, opts),
		AccessRules: tarnv1connect.NewAccessRuleServiceClient(caller, base, opts),
		Locks:       tarnv1connect.NewLockServiceClient(caller, base, opts),
		Addresses:   tarnv1connect.NewAddressPoolServiceClient(caller, base, opts),
		Networks:    tarnv1connect.NewShareNetworkServiceClient(caller, base, opts),
		Quotas:      tarnv1connect.NewQuotaServiceClient(caller, base, opts),
		Messages:    tarnv1connect.NewMessageServiceClient(caller, base, opts),
		Hosts:       tarnv1connect.NewHostServiceClient(caller, base, opts),
		Operator:    tarnv1connect.NewOperatorServiceClient(caller, base, opts),
		Agent:       tarnv1connect.NewAgentServiceClient(caller, base, opts),
		Join:        tarnv1connect.NewJoinServiceClient(caller, base, opts),
		nodes:       follow.nodes, transport: transport,
	}
}

// Close closes idle connections. Calls under way go on.
func (c *Client) Close() { c.transport.CloseIdleConnections() }
