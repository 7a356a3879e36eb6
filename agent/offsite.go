package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/assigned"
	"tarn/agent/inventory"
	"tarn/agent/offsite"
	"tarn/agent/place"
	"tarn/agent/workers"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// clockJump is the largest step of the wall clock that a running off-site agent accepts.
	clockJump = time.Hour
	// backupPiece limits the time for one piece of a backup.
	backupPiece = 5 * time.Minute
)

// errClockJump ends the agent. The next one gets no orders unless its clock fits the certificates of the cluster.
var errClockJump = errors.New("the clock has jumped, which could cut hold times short: the agent has to start again")

// offsiteHost connects the guard of an off-site host to the agent.
type offsiteHost struct {
	*offsite.Guard
	cfg   Config
	peers *peers
	// started has the wall clock and the monotonic clock of the agent's start.
	started time.Time
	purges  []*tarnv1.PurgeOrder
}

// newOffsiteHost returns nil unless the host is off-site.
func newOffsiteHost(cfg Config, peers *peers, replicas workers.View) (*offsiteHost, error) {
	if !cfg.Offsite.Enabled {
		return nil, nil
	}
	guard, err := offsite.Open(offsite.Config{
		Dir:     cfg.OffsiteDir(),
		Hold:    time.Duration(cfg.Offsite.Hold),
		Silence: time.Duration(cfg.Offsite.Silence),
		Report:  replicas.Report,
		Logger:  cfg.Logger,
	})
	return &offsiteHost{Guard: guard, cfg: cfg, peers: peers, started: time.Now()}, err
}

// admit returns the whole of the assignments and purges that the guard lets through, after any answer of the cluster.
func (o *offsiteHost) admit(set *assigned.Set, answer *tarnv1.AssignmentsResponse) (assigned.Change, []*tarnv1.PurgeOrder, error) {
	now := time.Now()
	if (now.Round(0).Sub(o.started) - now.Sub(o.started)).Abs() > clockJump {
		return assigned.Change{}, nil, errClockJump
	}
	if answer.GetUnknownHost() {
		o.Drop()
		return assigned.Change{Revision: set.Revision, Whole: true}, nil, nil
	}
	if !answer.GetUnchanged() {
		o.purges = answer.GetPurges()
	}
	admitted, purges := o.Admit(now, set.All(), o.purges)
	return assigned.Change{Revision: set.Revision, After: admitted, Whole: true}, purges, nil
}

// run keeps the backups and sends the notifications until ctx ends. o may be nil.
func (o *offsiteHost) run(ctx context.Context) error {
	if o == nil {
		return nil
	}
	api, err := client.New(client.Config{
		Addresses: o.peers.nodes(), Learns: true, TLS: o.peers.controlTLS(), Dial: o.cfg.Dial, Attempt: backupPiece, Logger: o.cfg.Logger,
	})
	if err != nil {
		return err
	}
	defer api.Close()
	return o.Run(ctx, api.Operator.ReadBackup, func(ctx context.Context, url string, began, ended []*tarnv1.Problem) error {
		if o.cfg.Tell == nil {
			return errors.ErrUnsupported
		}
		return o.cfg.Tell(ctx, url, o.peers.cluster(), o.cfg.Name, began, ended)
	})
}

// maxCopiesAnswer is the size up to which a list of copies fits into a report.
const maxCopiesAnswer = 3 << 20

// listCopies returns the datasets with states of shares on one pool or on all, except for the active replicas.
func (e *examiner) listCopies(ctx context.Context, q *tarnv1.CopiesQuestion) (out *tarnv1.CopiesAnswer, err error) {
	local := offsite.Local{Dir: e.Host.OffsiteDir(), Engine: e.Storage}
	for _, p := range e.Host.Pools {
		if q.GetPool() == "" || q.GetPool() == p.Name {
			local.Roots = append(local.Roots, p.Name)
		}
	}
	if local.Ledger, err = offsite.ReadLedger(local.Dir); err != nil { // other hosts have none
		return nil, err
	}
	all, away, err := local.Copies(ctx)
	out = &tarnv1.CopiesAnswer{AbsentPools: away}
	for _, c := range all {
		if inventory.KindOf(c.Dataset) == place.Source {
			continue
		}
		m := c.Message(q, time.Duration(e.Host.Offsite.Hold))
		if c.Divergent || e.Replicas.Assignment(m.GetReplicaId()).GetRole() != tarnv1.Role_ROLE_ACTIVE {
			out.Copies = append(out.Copies, m)
		}
	}
	if proto.Size(out) > maxCopiesAnswer {
		return nil, fmt.Errorf("its %d copies are too many for one answer; name one pool, as HOST#POOL", len(all))
	}
	return out, err
}
