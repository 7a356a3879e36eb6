package pools

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"strings"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/replicate"
	"tarn/internal/loop"
	"tarn/zfs"
)

// propertiesEvery is how often the properties of a pool's replicas are listed. A change reaches the
// copies within that time.
const propertiesEvery = 30 * time.Second

// Properties passes each worker of a pool the properties of its dataset. It also switches off sharenfs and sharesmb
// where an administrator has enabled them on replicas. Such exports bypass the share's access rules, and work on
// secondaries and without a lease.
type Properties struct {
	Inventory *inventory.Pool
	Set       func(ctx context.Context, name string, props map[string]string) error
	Workers   func() []*replicate.Worker
	// Yield waits while the listing would lengthen the pause of a promotion. It may be nil.
	Yield func(context.Context)
	Log   *slog.Logger
}

// Run looks at the properties every propertiesEvery until ctx ends.
func (p *Properties) Run(ctx context.Context) error {
	for pause := time.Duration(0); loop.Sleep(ctx, pause) == nil; pause = propertiesEvery {
		if p.Yield != nil {
			p.Yield(ctx)
		}
		if err := zfs.Ignore(p.look(ctx), zfs.ErrPoolUnavailable); err != nil && ctx.Err() == nil { // Watch reports a pool that is gone
			p.Log.Warn("changes of properties are not seen, or not undone", "pool", p.Inventory.Name(), "err", err)
		}
	}
	return nil
}

func (p *Properties) look(ctx context.Context) error {
	workers, begun, base := p.Workers(), time.Now(), p.Inventory.Base
	all, err := p.Inventory.Properties(ctx, inventory.Fresh, datasetsOf(workers)...)
	placed := map[string]bool{}
	for _, w := range workers {
		if own, listed := all[w.Dataset()]; listed {
			w.SeeProperties(own, all[base], begun)
			placed[w.Dataset()] = inventory.PlacedBy(zfs.Dataset{Name: w.Dataset(), User: own}, base) != ""
		}
	}
	isOwn := func(name string) bool { return placed[name] || strings.HasPrefix(name+"/", base+"/") }
	for name, props := range all {
		if exports, inherited := props.Exports(); len(exports) > 0 && isOwn(name) && !(inherited && isOwn(path.Dir(name))) {
			err = errors.Join(err, p.switchOff(ctx, name, exports))
		}
	}
	return err
}

func (p *Properties) switchOff(ctx context.Context, dataset string, names []string) error {
	off := map[string]string{}
	for _, name := range names {
		off[name] = "off"
	}
	p.Log.Warn("ZFS itself exports a share past its access rules, which is switched off: use access rules", "dataset", dataset, "properties", names)
	return p.Set(ctx, dataset, off)
}

func datasetsOf[R interface{ Dataset() string }](replicas []R) (names []string) {
	for _, r := range replicas {
		names = append(names, r.Dataset())
	}
	return names
}
