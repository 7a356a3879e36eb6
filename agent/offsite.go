package agent

import (
	"context"
	"errors"
	"time"

	"tarn/agent/assignments"
	"tarn/agent/offsite"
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
func (o *offsiteHost) admit(set *assignments.Set, answer *tarnv1.AssignmentsResponse) (assignments.Change, []*tarnv1.PurgeOrder, error) {
	now := time.Now()
	if (now.Round(0).Sub(o.started) - now.Sub(o.started)).Abs() > clockJump {
		return assignments.Change{}, nil, errClockJump
	}
	if answer.GetUnknownHost() {
		o.Drop()
		return assignments.Change{Revision: set.Revision, Whole: true}, nil, nil
	}
	if !answer.GetUnchanged() {
		o.purges = answer.GetPurges()
	}
	admitted, purges := o.Admit(now, set.All(), o.purges)
	return assignments.Change{Revision: set.Revision, After: admitted, Whole: true}, purges, nil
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
