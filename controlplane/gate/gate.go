package gate

import (
	"errors"
	"log/slog"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/consensus"
	"tarn/controlplane/identity"
	"tarn/raftfsm"
)

// State gives the replicated state.
type State interface {
	View() *raftfsm.View
}

// Config of a Gate. All fields are required unless they say otherwise.
type Config struct {
	State State
	// Policies say what people may do.
	Policies Policies
	// Limit bounds the requests of each identity.
	Limit RateLimit
	// Audit is this node's audit file. Nil keeps none, which is for tests.
	Audit Auditor
	// Measure is called once per request.
	Measure func(procedure, code string, took time.Duration)
	Logger  *slog.Logger
	// Behind returns nil on a leader that has applied the whole log. On other nodes it returns
	// the error that names the leader.
	Behind func() *consensus.NotLeaderError
	// Nodes sends requests on to other control-plane nodes, with this node's certificate. Nil:
	// other nodes refuse requests that only the leader can answer.
	Nodes http.RoundTripper
	// Person returns whose certificate another node saw, if the cluster issued it to a person
	// and it is valid. Required with Nodes.
	Person func(der []byte) (identity.Identity, error)
	// Keystone is asked for tokens that the cluster did not give out, and its answers hold for
	// KeystoneCache. Nil: there is none.
	Keystone      Keystone
	KeystoneCache time.Duration
}

// Gate decides on every request before a service sees it.
type Gate struct {
	Config
	table   map[string]method
	log     logging
	guesses *limits
	// keystone is nil where there is none.
	keystone *told
}

// New returns a gate. It starts nothing.
func New(cfg Config) *Gate {
	g := &Gate{Config: cfg, table: methods(), log: logging{logger: cfg.Logger, auditor: cfg.Audit}, guesses: newLimits(guessing())}
	if cfg.Keystone != nil {
		g.keystone = newTold(cfg.Keystone, cfg.KeystoneCache, g.guesses, cfg.Logger)
	}
	return g
}

// Handler returns services behind a check of the caller's identity. A request without a
// certificate and a token is refused before its body is read, unless it is one to join.
func (g *Gate) Handler(services http.Handler) http.Handler {
	i := g.identify()
	i.next = services
	if g.Nodes != nil {
		i.relay = newRelay(g.Nodes, g.Logger)
	}
	return i
}

func (g *Gate) identify() *identify {
	return &identify{table: g.table, state: g.State, behind: g.Behind, person: g.Person, keystone: g.keystone, log: g.log}
}

// Asks names who makes a request to another API of this node, which calls the services for them.
// An error is the refusal of a caller who gets no answer. A token that only the leader can know
// yet is a caller without rights.
func (g *Gate) Asks(r *http.Request) (Caller, error) {
	behind := g.Behind() // before the state is looked at
	i := g.identify()
	who, err := i.callerOf(r)
	switch {
	case (errors.Is(err, errUserToken) || errors.Is(err, errUnverified)) && behind != nil:
		return Caller{Grant: nobody}, nil
	case err == nil && who.Grant == nobody:
		err = errors.New("a user token or a client certificate of this cluster is required")
	case err == nil:
		return who.inProject(r.Header)
	}
	refusal := notIdentified(err)
	i.log.deny(r.Context(), Caller{Grant: nobody, remote: who.remote}, r.URL.Path, refusal)
	return who, refusal
}

// SeesAllProjects tells whether the caller may list the records of all projects.
func (g *Gate) SeesAllProjects(who Caller) bool { return who.May(g.Policies.Policy(), actAllProjects) }

// Interceptors returns the checks of each call, in their order. admitted runs for calls that the
// policy allows, before their fields are checked.
func (g *Gate) Interceptors(admitted connect.Interceptor) connect.HandlerOption {
	return connect.WithInterceptors(
		g.log,
		measuring{measure: g.Measure},
		recovering{},
		limiting{limits: newLimits(g.Limit)},
		authorize{table: g.table, policies: g.Policies},
		admitted,
		validating{rules: newRules()},
		warning{state: g.State},
		auditing{auditor: g.Audit, logger: g.Logger},
		keying{},
	)
}
