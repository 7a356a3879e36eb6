package pools

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// damageEvery is the interval between checks for permanent data errors, and damagedEvery that while there are some.
const (
	damageEvery  = time.Minute
	damagedEvery = 10 * time.Second
)

// Surveyor tells whether the data of a pool can be read.
type Surveyor interface {
	Integrity(ctx context.Context, pool string) (zfs.Integrity, error)
	Damage(ctx context.Context, pool string) ([]zfs.Damage, error)
}

// Damages tracks the integrity of one pool, and which of its datasets have permanent data errors. Safe for concurrent use;
// call Run once.
type Damages struct {
	Storage Surveyor
	Pool    string
	// GUID returns that of the pool which has the name now, or 0. Wake asks for a check, and Told is called after a change.
	GUID func(pool string) zfs.GUID
	Wake chan struct{}
	Told func()
	Log  *slog.Logger

	mu     sync.Mutex
	found  map[string]error // by dataset
	report *tarnv1.PoolIntegrity
}

// Run checks the pool periodically until ctx ends.
func (d *Damages) Run(ctx context.Context) error {
	for {
		begun, pause := time.Now(), damageEvery
		if d.look(ctx); d.Report().GetDataErrors() > tarnv1.DataErrors_DATA_ERRORS_ASIDE {
			pause = min(damageEvery, damagedEvery+10*time.Since(begun))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-d.Wake:
		case <-time.After(pause):
		}
	}
}

// look reads the errors. If the pool does not respond, its previous ones are kept; Watch reports that it is missing.
func (d *Damages) look(ctx context.Context) {
	guid := d.GUID(d.Pool)
	state, err := d.Storage.Integrity(ctx, d.Pool)
	if err != nil || guid == 0 {
		d.Log.Debug("pool does not tell its errors", "pool", d.Pool, "err", err)
		return
	}
	report := &tarnv1.PoolIntegrity{Pool: d.Pool, Guid: guid.String(), ChecksumErrors: state.ChecksumErrors}
	if !state.CleanScrub.IsZero() {
		report.CleanScrubAt = timestamppb.New(state.CleanScrub)
	}
	var list []zfs.Damage
	if state.DataErrors {
		list, _ = d.Storage.Damage(ctx, d.Pool) // without a list the errors may be anywhere
		report.DataErrors = locate(list)
	}
	if d.note(report, list) {
		d.Told()
	}
}

// locate says where the errors of a pool are that has some.
func locate(list []zfs.Damage) tarnv1.DataErrors {
	switch {
	case len(list) == 0 || slices.ContainsFunc(list, func(x zfs.Damage) bool { return x.Dataset == "" }):
		return tarnv1.DataErrors_DATA_ERRORS_UNNAMED
	case slices.ContainsFunc(list, func(x zfs.Damage) bool { return path.Base(path.Dir(x.Dataset)) != inventory.DivergentDir }):
		return tarnv1.DataErrors_DATA_ERRORS_NAMED
	}
	return tarnv1.DataErrors_DATA_ERRORS_ASIDE
}

// note stores the result of a check, logs new errors, and reports whether anything has changed. An unchanged error keeps
// its previous value, so that callers can compare by identity.
func (d *Damages) note(report *tarnv1.PoolIntegrity, list []zfs.Damage) (changed bool) {
	places, next := map[string][]zfs.Damage{}, map[string]error{}
	for _, x := range list {
		places[x.Dataset] = append(places[x.Dataset], x)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for dataset, all := range places {
		next[dataset] = fmt.Errorf("pool %s cannot read %s of the dataset, such as %s; `zpool status -v %[1]s` lists them", d.Pool, display.Plural(len(all), "place"), all[0])
		if old := d.found[dataset]; old != nil && old.Error() == next[dataset].Error() {
			next[dataset] = old
		} else {
			d.Log.Error("data are damaged", "dataset", dataset, "err", next[dataset])
		}
	}
	changed = !maps.Equal(d.found, next) || d.report != nil && !proto.Equal(d.report, report)
	d.found, d.report = next, report
	return changed
}

// Of returns an error that describes a dataset's damage, or nil if none is known.
func (d *Damages) Of(dataset string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.found[dataset]
}

// Report returns the result of the last check, or nil. The caller must not change it.
func (d *Damages) Report() *tarnv1.PoolIntegrity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.report
}
