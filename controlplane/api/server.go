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
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

const (
	// maxRequest bounds what anybody may send; only reports may be longer.
	maxRequest = 4 << 20
	maxReport  = 64 << 20
	// compressFrom keeps small answers, which are most, from being compressed.
	compressFrom = 16 << 10
)

// Log is the replicated log. Errors are those of consensus.Node.
type Log interface {
	// Propose stamps time and term and returns what the state machine answered.
	Propose(ctx context.Context, cmd *raftv1.Command) (*raftfsm.Result, error)
	ReadIndex(ctx context.Context) (uint64, error)
}

// Cluster tells who takes part. *consensus.Node is one.
type Cluster interface {
	Leader() (id, addr string, term uint64)
	// IsLeader tells whether this node leads and has applied the whole log.
	IsLeader() bool
	Servers() ([]consensus.Server, error)
	Stats() consensus.Stats
}

// Membership changes who takes part. *consensus.Node is one.
type Membership interface {
	AddServer(ctx context.Context, id, addr string) error
	RemoveServer(ctx context.Context, id string) error
	HandleJoin(ctx context.Context, req consensus.JoinRequest) (consensus.JoinAnswer, error)
}

// Authority is what this node can give to those who join.
type Authority struct {
	// CA signs, and its key goes to joining control nodes, so that they can sign
	// too; nil when this node has no key, then joining is refused here.
	CA *identity.CA
	// CAHash of the authority's certificate, for user tokens to pin. Empty: none are made here.
	CAHash string
	// Addresses are those of control nodes worth trying.
	Addresses func() []string
}

// Config is what the handlers work with. All fields are required but where noted.
type Config struct {
	NodeID     string
	ClusterID  string
	Version    string
	State      gate.State
	Log        Log
	Cluster    Cluster
	Membership Membership
	Quorum     Quorum
	// Soft and Leases are the leader's memory, empty on followers.
	Soft      *observe.State
	Leases    *observe.Leases
	Authority Authority
	Gossip    Gossip
	// Behind says which members keep the version of the log's commands down.
	Behind func() []string
	// OtherRules says which members follow other rules for people.
	OtherRules func() []string
	// LeaseDuration is what RenewLease grants, counted from the request's sending.
	LeaseDuration time.Duration
	// LeaseGrace is how much longer the leader waits than such a lease can last by any clock.
	LeaseGrace time.Duration
	// KeepDeleted is how long softly deleted shares are kept.
	KeepDeleted time.Duration
	// HoldReset is how long a replica_state stays that was set by hand.
	HoldReset time.Duration
	// Policy is the reconcile loop's, to say what a drain waits for.
	Policy reconcile.Policy
	// Policies say what people may do.
	Policies gate.Policies
	// Limit bounds the requests of each identity.
	Limit gate.RateLimit
	// Audit is this node's audit file.
	Audit gate.Auditor
	// Measure is called once per request.
	Measure func(procedure, code string, took time.Duration)
	// Count is told of decisions: "placement" placed, refused or conflict; "report"
	// taken, stale, another_life or unknown_host; "lease" granted, revoked or refused.
	Count func(what, result string, n int)
	// Placed is told how long deciding on one placement took.
	Placed func(took time.Duration)
	Logger *slog.Logger
	// Reflection serves the gRPC reflection service to operators.
	Reflection bool
	// Nodes reaches other control-plane nodes, and Person checks the certificates of those whose
	// requests they pass on. Nil: requests that only the leader can answer are refused elsewhere.
	Nodes  http.RoundTripper
	Person func(der []byte) (identity.Identity, error)
	// Keystone is asked for tokens that the cluster did not give out, and its answers hold for
	// KeystoneCache. Nil: there is none.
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

// New returns the handler of every service of tarn.v1, and of Manila's API. Serve it with TLS whose
// client certificates are verified if given: it refuses callers without one,
// before it reads their request, on every method but Join.
func New(cfg Config) (http.Handler, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	secret := make([]byte, 32)
	if _, err := rand.Read(secret); err != nil {
		return nil, fmt.Errorf("draw a secret: %w", err)
	}
	c := &core{Config: cfg, placer: newPlacer(cfg.State, cfg.Soft), lives: observe.NewLives(secret)}
	g := gate.New(gate.Config{
		State: cfg.State, Policies: cfg.Policies, Limit: cfg.Limit, Audit: cfg.Audit, Measure: cfg.Measure, Logger: cfg.Logger,
		Behind: c.behind, Nodes: cfg.Nodes, Person: cfg.Person, Keystone: cfg.Keystone, KeystoneCache: cfg.KeystoneCache,
	})
	mount(mux, c, g)
	if cfg.Reflection {
		mountReflection(mux)
	}
	return besideOpenStack(g, cfg.State, g.Handler(mux)), nil
}

func mount(mux *http.ServeMux, c *core, g *gate.Gate) {
	chain := connect.WithHandlerOptions(g.Interceptors(noting{core: c}), connect.WithInterceptors(connect.UnaryInterceptorFunc(c.tellNodes)))
	common := connect.WithHandlerOptions(chain, connect.WithReadMaxBytes(maxRequest), connect.WithCompressMinBytes(compressFrom))
	people := connect.WithHandlerOptions(common, gate.Strict())
	mux.Handle(tarnv1connect.NewShareTypeServiceHandler(&shareTypes{c}, people))
	mux.Handle(tarnv1connect.NewShareServiceHandler(&shares{c}, people))
	mux.Handle(tarnv1connect.NewReplicaServiceHandler(&replicas{c}, people))
	mux.Handle(tarnv1connect.NewSnapshotServiceHandler(&snapshots{c}, people))
	mux.Handle(tarnv1connect.NewAccessRuleServiceHandler(&accessRules{c}, people))
	mux.Handle(tarnv1connect.NewLockServiceHandler(&locks{c}, people))
	mux.Handle(tarnv1connect.NewAddressPoolServiceHandler(&addressPools{c}, people))
	mux.Handle(tarnv1connect.NewShareNetworkServiceHandler(&networks{c}, people))
	mux.Handle(tarnv1connect.NewQuotaServiceHandler(&quotas{c}, people))
	mux.Handle(tarnv1connect.NewMessageServiceHandler(&messages{c}, people))
	mux.Handle(tarnv1connect.NewHostServiceHandler(&hosts{c}, people))
	mux.Handle(tarnv1connect.NewOperatorServiceHandler(&operators{core: c}, common))
	mux.Handle(tarnv1connect.NewJoinServiceHandler(&joins{core: c, limit: rate.NewLimiter(5, 10)}, common))
	agents := connect.WithHandlerOptions(chain, connect.WithReadMaxBytes(maxReport), connect.WithCompressMinBytes(compressFrom))
	mux.Handle(tarnv1connect.NewAgentServiceHandler(&agentService{core: c}, agents))
}

func mountReflection(mux *http.ServeMux) {
	reflector := grpcreflect.NewStaticReflector(serviceNames()...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector))
}

func serviceNames() []string {
	return []string{
		tarnv1connect.ShareTypeServiceName, tarnv1connect.ShareServiceName, tarnv1connect.ReplicaServiceName,
		tarnv1connect.SnapshotServiceName, tarnv1connect.AccessRuleServiceName, tarnv1connect.QuotaServiceName,
		tarnv1connect.MessageServiceName, tarnv1connect.HostServiceName, tarnv1connect.OperatorServiceName,
		tarnv1connect.JoinServiceName, tarnv1connect.AgentServiceName, tarnv1connect.EventServiceName,
		tarnv1connect.LockServiceName, tarnv1connect.AddressPoolServiceName, tarnv1connect.ShareNetworkServiceName,
	}
}
