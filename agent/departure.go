package agent

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"tarn/agent/home"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/place"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Departure turns the replicas of a host back into plain datasets, without agent or control plane. It
// requires root.
type Departure struct {
	Datasets []home.Leaving
	// Aside lists the divergent copies, which are left unchanged.
	Aside []string
	// Unmounted has, after Run, the errors of the datasets that could not be mounted and are no active replicas.
	Unmounted []error
	storage   Storage
	pools     []string
}

// PlanDeparture inspects the given ZFS pools without changing them, and returns the plan. The caller
// must close the result.
func PlanDeparture(ctx context.Context, pools []string) (*Departure, error) {
	storage, err := zfs.New(zfs.Config{Pools: pools, UserProperties: inventory.UserProperties()})
	if err != nil {
		return nil, err
	}
	d := &Departure{storage: storage, pools: pools}
	for _, pool := range pools {
		all, aside, err := home.PlanLeave(ctx, storage, pool)
		if err != nil {
			return nil, errors.Join(err, storage.Close())
		}
		d.Datasets, d.Aside = append(d.Datasets, all...), append(d.Aside, aside...)
	}
	return d, nil
}

// OpenBy lists the processes, other than NFS servers, that have files open in the datasets.
func (d *Departure) OpenBy(ctx context.Context) (all []string, err error) {
	find := newUsers(Config{})
	for _, l := range d.Datasets {
		if !l.Dataset.Mounted || l.Stays() {
			continue
		}
		by, failed := find.local(ctx, l.Dataset.Mountpoint)
		if inventory.TreeOf(l.Dataset) != "" {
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
	d.Unmounted, err = home.GiveBack(ctx, d.storage, slices.Clone(d.Datasets))
	errs := []error{err}
	delete(bases, "")
	for _, pool := range d.pools {
		errs = append(errs, d.restoreOthers(ctx, pool))
	}
	for base := range bases {
		if err := d.storage.Inherit(ctx, base, zfs.PropSystemdIgnore); err != nil && !errors.Is(err, zfs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// restoreOthers undoes the changes of the datasets in trees that were no replicas, and mounts those below the active
// replicas that ZFS would mount at boot.
func (d *Departure) restoreOthers(ctx context.Context, pool string) error {
	list, err := d.storage.Datasets(ctx, pool)
	if err = cmp.Or(err, place.EndDeferrals(ctx, d.storage, list), place.EndSparing(ctx, d.storage, list)); err != nil {
		return err
	}
	below := map[string]bool{}
	for _, l := range d.Datasets {
		below[l.Name] = l.Stays() && !l.OfBackup()
	}
	for _, o := range list {
		if inventory.WasFenced(o) {
			err = errors.Join(err, cmp.Or(d.storage.Inherit(ctx, o.Name, zfs.PropReadOnly), d.storage.Inherit(ctx, o.Name, naming.MarkFenced)))
		}
		below[o.Name] = below[o.Name] || below[path.Dir(o.Name)] || inventory.WasFenced(o)
		automatic := o.CanMount == "on" || o.Local(naming.MarkDeferred) != ""
		if below[o.Name] && automatic && o.Mountpoint != "" && (!o.Encrypted || o.KeyLoaded) && len(zfs.MountedAt(o.Name)) == 0 {
			if failed := d.storage.Mount(ctx, o.Name); failed != nil {
				d.Unmounted = append(d.Unmounted, failed)
			}
		}
	}
	return err
}

// Bases returns the base datasets of the replicas.
func (d *Departure) Bases() (names []string) {
	for _, l := range d.Datasets {
		if l.Base() != "" && !slices.Contains(names, l.Base()) {
			names = append(names, l.Base())
		}
	}
	return names
}

// leavingFile, in the agent's data directory, announces a departure for as long as it is locked. It contains
// tellCluster if the cluster is to end the host's shares.
const leavingFile, tellCluster = "leaving", "cluster"

// AnnounceDeparture makes an agent that stops before the result is closed leave its active replicas in place mounted.
// With cluster it does so only once the cluster has ended their shares.
func AnnounceDeparture(cfg Config, cluster bool) (io.Closer, error) {
	dir, err := os.OpenRoot(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()           //nolint:errcheck // nothing is written through it
	_ = dir.Remove(leavingFile) // creating it reports the failure
	file, err := dir.OpenFile(leavingFile, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	if cluster {
		_, err = file.WriteString(tellCluster)
	}
	if err = errors.Join(err, file.Chmod(0o644), syscall.Flock(int(file.Fd()), syscall.LOCK_EX)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// departure returns the text of leavingFile, and whether that announces a departure now.
func (a *Agent) departure() (text string, announced bool) {
	file, err := os.Open(filepath.Join(a.cfg.DataDir, leavingFile))
	if err != nil {
		return "", false
	}
	defer file.Close() //nolint:errcheck // it was not written
	content, err := io.ReadAll(file)
	return string(content), err == nil && errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// stayingAtDeparture returns the replicas that stay mounted although the agent stops. The dead-man guards them until
// the cluster has ended their shares, so that no copy is promoted beside them.
func (a *Agent) stayingAtDeparture() map[string]bool {
	text, announced := a.departure()
	if !announced {
		return nil
	}
	replicas := map[string]string{} // by share
	for _, as := range a.workers.assignments() {
		if as.GetRole() == tarnv1.Role_ROLE_ACTIVE && a.cfg.place(as) != "" {
			replicas[as.GetShareId()] = as.GetReplicaId()
		}
	}
	var answer *tarnv1.LeaveResponse
	if text == tellCluster {
		var err error
		if answer, err = Leave(context.Background(), a.cfg, slices.Sorted(maps.Keys(replicas)), false); err != nil {
			a.cfg.Logger.Warn("the cluster has not ended this host's shares, so they are unmounted", "err", err)
			return nil
		}
	}
	staying := map[string]bool{}
	for share, id := range replicas {
		staying[id] = !slices.Contains(answer.GetContinuedShareIds(), share)
	}
	return staying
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

// Copies returns the replicas whose datasets become read-only.
func (d *Departure) Copies() map[string]bool {
	ids := map[string]bool{}
	for _, l := range d.Datasets {
		ids[l.ReplicaID()] = !l.Active
	}
	return ids
}

// KeepCopies makes those datasets read-only that an earlier plan has called copies, whatever has happened to their
// shares since.
func (d *Departure) KeepCopies(copies map[string]bool) {
	for i, l := range d.Datasets {
		d.Datasets[i].Active = l.Active && !copies[l.ReplicaID()]
	}
}

// Leave calls AgentService.Leave with the identity of the host. Except in a dry run, the workers must have stopped.
func Leave(ctx context.Context, cfg Config, served []string, dryRun bool) (*tarnv1.LeaveResponse, error) {
	material, err := identity.LoadMaterial(cfg.PKIDir)
	if err != nil {
		return nil, err
	}
	learned, _ := os.ReadFile(filepath.Join(cfg.DataDir, nodesFile)) // the configured addresses may do
	nodes := slices.Compact(slices.Sorted(slices.Values(slices.Concat(cfg.Join, strings.Fields(string(learned))))))
	api, err := client.New(client.Config{Addresses: nodes, TLS: material.ClientConfig(identity.RoleControl), Dial: cfg.Dial})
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
