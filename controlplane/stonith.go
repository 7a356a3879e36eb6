package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"tarn/controlplane/observe"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/stonith"
	"tarn/internal/config"
	"tarn/internal/loop"
)

// StonithConfig is one [[stonith]] entry: commands that power storage hosts off. Their success proves
// that a host no longer writes (docs/use/promotion.md). The first entry that matches a host is used.
// The commands run on the leader, without a shell; {name}, {id} and {address} in their arguments are
// replaced with the host's values.
type StonithConfig struct {
	// Hosts are names, or patterns such as "nas-*". Required.
	Hosts []string `toml:"hosts"`
	// Off powers a host off: the program's absolute path, then its arguments. It must exit with 0.
	// Required.
	Off []string `toml:"off"`
	// Status queries a host's power state, in the same form. Required, because the success of Off
	// alone is no proof.
	Status []string `toml:"status"`
	// OffExit is the exit code of Status for a host that is off. Default 2, as with the fence agents
	// of ClusterLabs.
	OffExit *int `toml:"off_exit"`
	// Timeout limits Off and Status together, 1 s to 10 min. Default 1 min.
	Timeout time.Duration `toml:"timeout"`
	// Always powers a lost host off even if the expiry of its lease would be proof enough.
	Always bool `toml:"always"`
}

func stonithDefaults(all []StonithConfig) []StonithConfig {
	out := make([]StonithConfig, len(all))
	for i, s := range all {
		s.Timeout = cmp.Or(s.Timeout, time.Minute)
		s.OffExit = cmp.Or(s.OffExit, new(2))
		out[i] = s
	}
	return out
}

func (s StonithConfig) command() stonith.Command {
	return stonith.Command{Off: s.Off, Status: s.Status, OffExit: *s.OffExit, Timeout: s.Timeout}
}

func validateStonith(v *config.Problems, all []StonithConfig) {
	for i, s := range all {
		key := fmt.Sprintf("stonith[%d]", i)
		v.Check(len(s.Hosts) > 0, "%s.hosts is required: names of storage hosts, or patterns", key)
		for _, pattern := range s.Hosts {
			_, err := path.Match(pattern, "")
			v.Check(err == nil && pattern != "", "%s.hosts: %q is not a pattern", key, pattern)
		}
		if err := s.command().Validate(); err != nil {
			v.Check(false, "%s: %w", key, err)
		}
	}
}

func stonithRules(all []StonithConfig) []reconcile.StonithRule {
	var rules []reconcile.StonithRule
	for _, s := range all {
		rules = append(rules, reconcile.StonithRule{Hosts: s.Hosts, Always: s.Always})
	}
	return rules
}

const (
	// stonithLook is how often the leader checks for hosts to power off. It polls, because no event
	// signals that a host has been silent for too long.
	stonithLook = 500 * time.Millisecond
	// stonithRetry is the pause after a command that failed.
	stonithRetry = 15 * time.Second
)

// switchOff runs the stonith commands that promotions are waiting for, while this node leads. Before
// each command it confirms its leadership with a majority, so that a node that was suspended does not
// act on stale state.
func (n *Node) switchOff(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for range loop.Ticks(ctx, stonithLook) {
		now := time.Now()
		n.soft.ForgetStonith(now.Add(-stonithRetry))
		view := n.fsm.View()
		for _, shot := range reconcile.StonithDue(n.policy(), view, n.soft.Snapshot(now, n.leases)) {
			n.soft.SetStonith(observe.StonithResult{At: now}, shot.OpIDs...)
			running.Go(func() { n.shoot(ctx, shot) })
		}
	}
	return nil
}

// errAlive aborts powering off a host that has reported again in the meantime.
var errAlive = errors.New("the host is heard of again")

func (n *Node) shoot(ctx context.Context, shot reconcile.Shot) {
	proof, err := n.runShot(ctx, shot)
	result := observe.StonithResult{Proof: proof, At: time.Now()}
	switch {
	case ctx.Err() != nil:
		return // The next leader starts over.
	case err != nil:
		result.Trouble = err.Error()
		n.counters.Stonith.WithLabelValues("failed").Inc()
		n.log.Error("host was not switched off; it is tried again", "host", shot.HostID, "promotions", shot.OpIDs, "err", err)
	default:
		n.counters.Stonith.WithLabelValues("off").Inc()
		n.log.Warn("host was switched off", "host", shot.HostID, "promotions", shot.OpIDs, "proof", proof)
	}
	n.soft.SetStonith(result, shot.OpIDs...)
}

func (n *Node) runShot(ctx context.Context, shot reconcile.Shot) (string, error) {
	if _, err := n.commands.ReadIndex(ctx); err != nil {
		return "", err
	}
	if n.soft.Snapshot(time.Now(), nil).Heard(shot.HostID) {
		return "", errAlive
	}
	host, ok := n.fsm.View().Host(shot.HostID)
	if !ok {
		return "", fmt.Errorf("host %s is not registered any more", shot.HostID)
	}
	n.log.Warn("switching a host off", "host", host.GetName(), "promotions", shot.OpIDs)
	return n.cfg.Stonith[shot.Rule].command().Run(ctx, stonith.Host{ID: host.GetId(), Name: host.GetName(), Address: host.GetAddress()})
}
