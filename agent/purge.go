package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/agent/divergent"
	"tarn/agent/hostparts"
	"tarn/agent/pools"
	"tarn/agent/replicate"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// purger destroys divergent copies.
type purger struct {
	cfg     Config
	storage hostparts.Storage
	orphans *pools.Orphans
	worker  func(replicaID string) *replicate.Worker
}

// purge destroys the divergent copy that an order names. It fails if the order's pool is not
// configured here, because the copy may still exist on that pool.
func (p *purger) purge(ctx context.Context, o *tarnv1.PurgeOrder) error {
	pool, _, _ := strings.Cut(o.GetDataset(), "/")
	if _, here := p.cfg.Layout().Pool(pool); !here {
		return fmt.Errorf("purge %s: this host has no pool %q", o.GetDataset(), pool)
	}
	if err := divergent.New(p.storage, p.cfg.Layout().Root(pool)).Purge(ctx, o); err != nil {
		return err
	}
	p.awaitUnlisted(ctx, o)
	return nil
}

// unlistFor limits how long a purge waits for the copy to disappear from the worker's report.
const unlistFor = 5 * time.Second

// awaitUnlisted refreshes the orphan list and the worker's report, and waits until the copy is gone
// from them. Otherwise a report could still list the copy after its purge was confirmed.
func (p *purger) awaitUnlisted(ctx context.Context, o *tarnv1.PurgeOrder) {
	if err := p.orphans.Sweep(ctx); err != nil && ctx.Err() == nil {
		p.cfg.Logger.Warn("datasets could not be looked through", "err", err)
	}
	w := p.worker(o.GetReplicaId())
	if w == nil {
		return
	}
	w.Look()
	ctx, cancel := context.WithTimeout(ctx, unlistFor)
	defer cancel()
	listed := func(c *tarnv1.DivergentCopy) bool { return c.GetGuid() == o.GetGuid() }
	for slices.ContainsFunc(w.Report().GetDivergentCopies(), listed) && loop.Sleep(ctx, coalesce/2) == nil {
	}
}
