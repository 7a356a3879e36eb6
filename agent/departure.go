package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/place"
	"tarn/agent/replicate"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Departure turns the replicas of a host back into plain datasets, without agent or control plane. It
// requires root.
type Departure struct {
	Datasets []replicate.Leaving
	// Aside lists the divergent copies, which are left unchanged.
	Aside []string
	// Unmounted has, after Run, the errors of the datasets that could not be mounted and are no active replicas.
	Unmounted []error
	storage   Storage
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
func (d *Departure) Run(ctx context.Context) (err error) {
	bases := map[string]bool{}
	for _, l := range d.Datasets {
		if bases[l.Base()] = true; l.InPlace() && l.Dataset.Mountpoint != "" {
			_ = place.Seal(l.Dataset.Mountpoint, false) // its file system may have no such flag
		}
	}
	d.Unmounted, err = replicate.GiveBack(ctx, d.storage, slices.Clone(d.Datasets))
	errs := []error{err}
	delete(bases, "")
	for base := range bases {
		if err := d.storage.Inherit(ctx, base, zfs.PropSystemdIgnore); err != nil && !errors.Is(err, zfs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// Served returns the shares of the datasets that become writable.
func (d *Departure) Served() (shareIDs []string) {
	for _, l := range d.Datasets {
		if l.Active {
			shareIDs = append(shareIDs, l.ShareID())
		}
	}
	return shareIDs
}

// Follow makes those datasets read-only whose shares go on elsewhere, by the cluster's answer to Leave.
func (d *Departure) Follow(answer *tarnv1.LeaveResponse) {
	for i, l := range d.Datasets {
		d.Datasets[i].Active = l.Active && !slices.Contains(answer.GetContinuedShareIds(), l.ShareID())
	}
}

// Leave calls AgentService.Leave with the identity of the host. Except in a dry run, the agent must have stopped.
func Leave(ctx context.Context, cfg Config, served []string, dryRun bool) (*tarnv1.LeaveResponse, error) {
	material, err := identity.LoadMaterial(cfg.PKIDir)
	if err != nil {
		return nil, err
	}
	learned, _ := os.ReadFile(filepath.Join(cfg.DataDir, nodesFile)) // the configured addresses may do
	api, err := client.New(client.Config{Addresses: slices.Compact(slices.Sorted(slices.Values(slices.Concat(cfg.Join, strings.Fields(string(learned)))))), TLS: material.ClientConfig(identity.RoleControl)})
	if err != nil {
		return nil, err
	}
	defer api.Close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return api.Agent.Leave(ctx, &tarnv1.LeaveRequest{HostId: material.Identity().ID, ShareIds: served, DryRun: dryRun})
}

// Close releases the storage.
func (d *Departure) Close() error { return d.storage.Close() }
