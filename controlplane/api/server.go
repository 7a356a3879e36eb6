package api

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"
	"golang.org/x/time/rate"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/controlplane/observe"
	"tarn/controlplane/reconcile"
	"tarn/internal/dial"
	"tarn/internal/loop"
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

const (
	// maxRequest is the size limit of a request in bytes. Requests of agents may have up to gate.MaxReport.
	maxRequest = 4 << 20
	// compressFrom is the size in bytes from which responses are compressed. Most are smaller.
	compressFrom = 16 << 10
)

// Log is the replicated log. Errors are those of consensus.Node.
type Log interface {
	// Propose adds time and term to cmd, commits it, and returns the state machine's result.
	Propose(ctx context.Context, cmd *raftv1.Command) (*raftfsm.Result, error)
	ReadIndex(ctx context.Context) (uint64, error)
}

// Cluster reports the leader and the members of the Raft cluster. *consensus.Node implements it.
type Cluster interface {
	Leader() (id, addr string, term uint64)
	// IsLeader reports whether this node leads and has applied the whole log.
	IsLeader() bool
	// HearsLeader reports whether this node leads, or gets the heartbeats of a leader.
	HearsLeader() bool
	// HasAppliedLog reports whether this node has applied the log that it had when it started.
	HasAppliedLog() bool
	Servers() ([]consensus.Server, error)
	Stats() consensus.Stats
}

// Membership adds and removes members of the Raft cluster. *consensus.Node implements it.
type Membership interface {
	AddServer(ctx context.Context, id, addr string) error
	RemoveServer(ctx context.Context, id string) error
	HandleJoin(ctx context.Context, req consensus.JoinRequest) (consensus.JoinAnswer, error)
}

// Authority holds the credentials and addresses that this node hands to joining nodes and users.
type Authority struct {
	// CA signs certificates. Its key is given to joining control-plane nodes, so that they can sign
	// too. If it is nil, this node has no key and refuses joins.
	CA *identity.CA
	// CAHash is the hash of the CA's certificate, which user tokens pin. If it is empty, this node
	// issues no user tokens.
	CAHash string
	// Addresses returns the addresses of control-plane nodes that a new member should try.
	Addresses func() []string
}

// Config holds the dependencies of the handlers. All fields are required unless they say otherwise.
type Config struct {
	NodeID     string
	NodeName   string // optional
	ClusterID  string
	Version    string
	State      gate.State
	Log        Log
	Cluster    Cluster
	Membership Membership
	Quorum     Quorum
	// CommandVersion and Dial are those of the node's configuration; optional.
	CommandVersion uint32
	Dial           dial.Func
	// Advertise and AdminListen are the keys advertise and admin.listen of this node; optional.
	Advertise, AdminListen string
	// Soft and Leases hold the hosts' reports and the granted leases in the leader's memory. They are
	// empty on followers.
	Soft      *observe.State
	Leases    *observe.Leases
	Authority Authority
	Gossip    Gossip
	// Behind describes the members that are too old for the cluster to raise its command version.
	Behind func() []string
	Upkeep Upkeep
	// Surveys is optional.
	Surveys *Surveys
	// Signs is filled by WatchSilentServers.
	Signs *SignsOfLife
	// OtherRules describes the members that use a different authorization policy.
	OtherRules func() []string
	// LeaseDuration is the length of the leases that RenewLease grants, counted from the sending of
	// the request.
	LeaseDuration time.Duration
	// LeaseGrace is the leader's additional wait after such a lease has expired by every clock.
	LeaseGrace time.Duration
	// KeepDeleted is how long softly deleted shares are kept.
	KeepDeleted time.Duration
	// HoldReset is how long a replica_state that was set by hand stays in force.
	HoldReset time.Duration
	// Policy is the configuration of the reconcile loop. Handlers use it to predict and explain that
	// loop's decisions.
	Policy reconcile.Policy
	// Policies provides the authorization policy for people.
	Policies gate.Policies
	// Limit bounds the requests of each identity.
	Limit gate.RateLimit
	// Audit is this node's audit file.
	Audit gate.Auditor
	// Measure is called once per request, to record metrics.
	Measure func(procedure, code string, took time.Duration)
	// Count adds n to the metric for a kind of decision and its result: "placement" is placed, refused
	// or conflict; "report" is taken, stale, another_life or unknown_host; "lease" is granted, revoked
	// or refused.
	Count func(what, result string, n int)
	// Placed is called with the duration of each placement decision.
	Placed func(took time.Duration)
	Logger *slog.Logger
	// Reflection serves the gRPC reflection service to operators.
	Reflection bool
	// Nodes is the transport that relays requests to other control-plane nodes, and Person checks the
	// client certificates in relayed requests. If they are nil, a follower refuses requests that only
	// the leader can answer.
	Nodes  http.RoundTripper
	Person func(der []byte) (identity.Identity, error)
	// Keystone validates tokens that the cluster did not issue; its answers are cached for
	// KeystoneCache. Nil if no Keystone is configured.
	Keystone      gate.Keystone
	KeystoneCache time.Duration
}

func (c *Config) check() error {
	if c.NodeID == "" || c.ClusterID == "" {
		return errors.New("api needs the node's and the cluster's id")
	}
	if c.State == nil || c.Log == nil || c.Cluster == nil || c.Membership == nil || c.Quorum == nil || c.Soft == nil || c.Leases == nil || c.Gossip == nil || c.Logger == nil {
		return errors.New("api needs state, log, cluster, membership, quorum, soft state, leases, gossip and logger")
	}
	if c.LeaseDuration <= 0 || c.KeepDeleted <= 0 {
		return errors.New("lease duration and the time for which deleted shares are kept must be positive")
	}
	if err := c.Policy.Validate(); err != nil {
		return err
	}
	if c.Policies == nil || c.Audit == nil || c.Measure == nil || c.Count == nil || c.Placed == nil || c.Behind == nil || c.OtherRules == nil || c.Authority.Addresses == nil {
		return errors.New("api needs policies, an audit file, and all that it asks and tells")
	}
	return nil
}

// New returns the handler for all services of tarn.v1, Manila's API and the pages. Serve it over TLS
// that verifies client certificates if they are given. Except for Join and logins, it refuses a caller
// without a certificate or token before reading the request.
func New(cfg Config) (http.Handler, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	secret := make([]byte, 32)
	if _, err := rand.Read(secret); err != nil {
		return nil, fmt.Errorf("draw a secret: %w", err)
	}
	c := &core{Config: cfg, placer: newPlacer(cfg.State, cfg.Soft), lives: observe.NewLives(secret), asCaller: nestedClient(mux)}
	c.deleting = loop.NewTurn()
	g := gate.New(gate.Config{
		State: cfg.State, Policies: cfg.Policies, Limit: cfg.Limit, Audit: cfg.Audit, Measure: cfg.Measure, Logger: cfg.Logger,
		Behind: c.behind, Nodes: cfg.Nodes, Person: cfg.Person, Keystone: cfg.Keystone, KeystoneCache: cfg.KeystoneCache,
	})
	mount(mux, c, g)
	if cfg.Reflection {
		mountReflection(mux)
	}
	return withOtherAPIs(g, cfg.State, g.Handler(mux))
}

func mount(mux *http.ServeMux, c *core, g *gate.Gate) {
	chain := connect.WithHandlerOptions(g.Interceptors(refusalRecorder{core: c}), connect.WithInterceptors(connect.UnaryInterceptorFunc(c.addNodesHeader)))
	common := connect.WithHandlerOptions(chain, connect.WithReadMaxBytes(maxRequest), connect.WithCompressMinBytes(compressFrom))
	people := connect.WithHandlerOptions(common, gate.Strict())
	mux.Handle(tarnv1connect.NewShareTypeServiceHandler(&shareTypes{c}, people))
	mux.Handle(tarnv1connect.NewShareServiceHandler(&shares{c}, people))
	mux.Handle(tarnv1connect.NewReplicaServiceHandler(&replicas{c}, people))
	mux.Handle(tarnv1connect.NewSnapshotServiceHandler(&snapshots{c}, people))
	mux.Handle(tarnv1connect.NewAccessRuleServiceHandler(&accessRules{c}, people))
	mux.Handle(tarnv1connect.NewLockServiceHandler(&locks{c}, people))
	mux.Handle(tarnv1connect.NewNotificationServiceHandler(&notifications{c}, people))
	mux.Handle(tarnv1connect.NewAddressPoolServiceHandler(&addressPools{c}, people))
	mux.Handle(tarnv1connect.NewShareNetworkServiceHandler(&networks{c}, people))
	mux.Handle(tarnv1connect.NewMonitoringServiceHandler(&monitoring{core: c}, people))
	mux.Handle(tarnv1connect.NewPermissionServiceHandler(&permissions{c}, people))
	mux.Handle(tarnv1connect.NewQuotaServiceHandler(&quotas{c}, people))
	mux.Handle(tarnv1connect.NewMessageServiceHandler(&messages{c}, people))
	mux.Handle(tarnv1connect.NewHostServiceHandler(&hosts{c}, people))
	mux.Handle(tarnv1connect.NewOperatorServiceHandler(&operators{core: c}, common, gate.Lenient()))
	mux.Handle(tarnv1connect.NewJoinServiceHandler(&joins{core: c, limit: rate.NewLimiter(5, 10)}, common))
	agents := connect.WithHandlerOptions(chain, connect.WithReadMaxBytes(gate.MaxReport), connect.WithCompressMinBytes(compressFrom))
	mux.Handle(tarnv1connect.NewAgentServiceHandler(&agentService{core: c, election: newElectionWait(c.Cluster)}, agents))
}

func mountReflection(mux *http.ServeMux) {
	reflector := grpcreflect.NewStaticReflector(serviceNames()...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector))
}

func serviceNames() []string {
	return []string{
		tarnv1connect.ShareTypeServiceName, tarnv1connect.ShareServiceName, tarnv1connect.ReplicaServiceName, tarnv1connect.PermissionServiceName,
		tarnv1connect.SnapshotServiceName, tarnv1connect.AccessRuleServiceName, tarnv1connect.QuotaServiceName,
		tarnv1connect.MessageServiceName, tarnv1connect.HostServiceName, tarnv1connect.OperatorServiceName,
		tarnv1connect.MonitoringServiceName,
		tarnv1connect.JoinServiceName, tarnv1connect.AgentServiceName, tarnv1connect.EventServiceName,
		tarnv1connect.NotificationServiceName,
		tarnv1connect.LockServiceName, tarnv1connect.AddressPoolServiceName, tarnv1connect.ShareNetworkServiceName,
	}
}
