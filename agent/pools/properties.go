package pools

import (
	"context"
	"log/slog"
	"time"

	"tarn/agent/replicate"
	"tarn/zfs"
)

// propertiesEvery is how often the properties of a pool's replicas are listed. A change reaches the
// copies within that time.
const propertiesEvery = 30 * time.Second

// PropertyLister lists the properties of a dataset and of all below it.
type PropertyLister interface {
	AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error)
}

// Properties periodically lists the properties of all replicas of a pool in one call, and passes each
// worker those of its dataset.
type Properties struct {
	Storage PropertyLister
	// Root is the dataset above all replicas of the pool.
	Root    string
	Workers func() []*replicate.Worker
	Log     *slog.Logger
}

// Run lists the properties every propertiesEvery until ctx ends.
func (p *Properties) Run(ctx context.Context) error {
	for ticker := time.Tick(propertiesEvery); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		}
		workers, begun := p.Workers(), time.Now()
		if len(workers) == 0 {
			continue
		}
		all, err := p.Storage.AllProperties(ctx, p.Root, true)
		if err != nil && ctx.Err() == nil {
			p.Log.Warn("changes of properties are not seen", "root", p.Root, "err", err)
		}
		for _, w := range workers {
			if own, listed := all[w.Dataset()]; listed {
				w.SeeProperties(own, all[p.Root], begun)
			}
		}
	}
}
