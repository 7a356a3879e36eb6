package pools

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"tarn/internal/display"
	"tarn/internal/loop"
	"tarn/zfs"
)

// damageEvery is the interval between checks for permanent data errors.
const damageEvery = time.Minute

// Surveyor lists the permanent data errors of a pool.
type Surveyor interface {
	Damage(ctx context.Context, pool string) ([]zfs.Damage, error)
}

// Damages tracks which datasets have permanent data errors. Safe for concurrent use; call Run once.
type Damages struct {
	Storage Surveyor
	Names   []string
	Log     *slog.Logger

	mu    sync.Mutex
	found map[string]error // by dataset
}

// Run checks the pools periodically until ctx ends.
func (d *Damages) Run(ctx context.Context) error {
	d.look(ctx)
	for range loop.Ticks(ctx, damageEvery) {
		d.look(ctx)
	}
	return nil
}

// look reads the errors of all pools. If a pool does not respond, its previous errors are kept; Watch
// reports that the pool is missing.
func (d *Damages) look(ctx context.Context) {
	next := map[string]error{}
	for _, pool := range d.Names {
		list, err := d.Storage.Damage(ctx, pool)
		if err != nil {
			d.Log.Debug("pool does not tell its errors", "pool", pool, "err", err)
			d.keep(pool, next)
			continue
		}
		first, count := map[string]zfs.Damage{}, map[string]int{}
		for _, x := range list {
			if count[x.Dataset]++; count[x.Dataset] == 1 {
				first[x.Dataset] = x
			}
		}
		for dataset, n := range count {
			next[dataset] = fmt.Errorf("pool %s cannot read %s of the dataset, %s for one: see `zpool status -v %s` and scrub the pool (twice, if the places have gone); "+
				"what stays is restored by promoting another replica and making this one anew", pool, display.Plural(n, "place"), first[dataset], pool)
		}
	}
	d.note(next)
}

func (d *Damages) keep(pool string, next map[string]error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for dataset, err := range d.found {
		if of, _, _ := strings.Cut(dataset, "/"); of == pool {
			next[dataset] = err
		}
	}
}

// note stores the errors found, and logs new ones. An unchanged error keeps its previous value, so
// that callers can compare by identity.
func (d *Damages) note(next map[string]error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for dataset, err := range next {
		if old := d.found[dataset]; old != nil && old.Error() == err.Error() {
			next[dataset] = old
		} else {
			d.Log.Error("data are damaged", "dataset", dataset, "err", err)
		}
	}
	d.found = next
}

// Of returns an error that describes a dataset's damage, or nil if none is known.
func (d *Damages) Of(dataset string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.found[dataset]
}
