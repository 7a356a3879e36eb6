package agent

import (
	"context"
	"errors"
	"fmt"

	"tarn/agent/place"
	"tarn/agent/replicate"
	"tarn/zfs"
)

// Departure turns the replicas of a host back into plain datasets, without agent or control plane. It
// requires root.
type Departure struct {
	Datasets []replicate.Leaving
	// Aside lists the divergent copies, which are left unchanged.
	Aside   []string
	storage Storage
}

// PlanDeparture inspects the given ZFS pools without changing them, and returns the plan. The caller
// must close the result.
func PlanDeparture(ctx context.Context, pools []string) (*Departure, error) {
	storage, err := zfs.New(zfs.Config{Pools: pools, UserProperties: replicate.Marks()})
	if err != nil {
		return nil, err
	}
	d := &Departure{storage: storage}
	for _, pool := range pools {
		all, aside, err := replicate.PlanLeave(ctx, storage, pool)
		if err != nil {
			return nil, errors.Join(err, storage.Close())
		}
		d.Datasets, d.Aside = append(d.Datasets, all...), append(d.Aside, aside...)
	}
	return d, nil
}

// OpenBy lists the processes, other than NFS servers, that have files open in the datasets.
func (d *Departure) OpenBy(ctx context.Context) (all []string, err error) {
	find := users{processes: zfs.NewUsers()}
	for _, l := range d.Datasets {
		if !l.Dataset.Mounted || l.Stays() {
			continue
		}
		by, failed := find.local(ctx, l.Dataset.Mountpoint)
		if replicate.TreeOf(l.Dataset) != "" {
			by = zfs.WithoutDatasets(by)
		}
		for _, process := range by {
			all = append(all, process+" in "+l.Dataset.Mountpoint)
		}
		err = errors.Join(err, failed)
	}
	return all, err
}

// Run gives each dataset back. It continues after a failure and returns all errors.
func (d *Departure) Run(ctx context.Context) error {
	var errs []error
	for _, l := range d.Datasets {
		if err := l.GiveBack(ctx, d.storage); err != nil {
			errs = append(errs, fmt.Errorf("give %s back: %w", l.Dataset.Name, err))
		} else if l.InPlace() && l.Dataset.Mountpoint != "" {
			_ = place.Seal(l.Dataset.Mountpoint, false) // its file system may have no such flag
		}
	}
	return errors.Join(errs...)
}

// Close releases the storage.
func (d *Departure) Close() error { return d.storage.Close() }
