package rootcmd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	"tarn/agent/binds"
	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/export"
	"tarn/agent/hostparts"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/offsite"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Departure turns the replicas of a host back into plain datasets, without agent or control plane. It
// requires root.
type Departure struct {
	Datasets []datasethome.Leaving
	// Aside lists the divergent copies, which are left unchanged.
	Aside []string
	// Offers are the offered datasets that no replica has taken, parents first. They get their names back.
	Offers []zfs.Dataset
	// Unmounted has, after Run, the errors of the datasets that could not be mounted and are no active replicas.
	Unmounted []error
	storage   hostparts.Storage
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
		all, aside, err := datasethome.PlanLeave(ctx, storage, pool)
		offers, unlisted := offsite.Local{Engine: storage}.OfferedOn(ctx, pool)
		if err = cmp.Or(err, unlisted); err != nil {
			return nil, errors.Join(err, storage.Close())
		}
		d.Datasets, d.Aside, d.Offers = append(d.Datasets, all...), append(d.Aside, aside...), append(d.Offers, offers...)
	}
	return d, nil
}

// OpenBy lists the processes, other than NFS servers, that have files open in the datasets.
func (d *Departure) OpenBy(ctx context.Context) (all []string, err error) {
	find := hostparts.NewUsers(conf.Config{})
	for _, l := range d.Datasets {
		if !l.Dataset.Mounted || l.Stays() {
			continue
		}
		by, failed := find.Local(ctx, l.Dataset.Mountpoint)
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
			_ = inplace.Seal(l.Dataset.Mountpoint, false) // its file system may have no such flag
		}
	}
	d.Unmounted, err = datasethome.GiveBack(ctx, d.storage, slices.Clone(d.Datasets))
	errs := []error{err}
	for _, offer := range d.Offers {
		errs = append(errs, offsite.Local{Engine: d.storage}.GiveBack(ctx, offer))
	}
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
	if err = cmp.Or(err, inplace.EndDeferrals(ctx, d.storage, list), inplace.EndSparing(ctx, d.storage, list)); err != nil {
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

// AnnounceDeparture makes an agent that stops before the result is closed leave its active replicas in place mounted.
// With cluster it does so only once the cluster has ended their shares.
func AnnounceDeparture(cfg conf.Config, cluster bool) (io.Closer, error) {
	dir, err := os.OpenRoot(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()                //nolint:errcheck // nothing is written through it
	_ = dir.Remove(conf.LeavingFile) // creating it reports the failure
	file, err := dir.OpenFile(conf.LeavingFile, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	if cluster {
		_, err = file.WriteString(conf.TellCluster)
	}
	if err = errors.Join(err, file.Chmod(0o644), syscall.Flock(int(file.Fd()), syscall.LOCK_EX)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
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

// Close releases the storage.
func (d *Departure) Close() error { return d.storage.Close() }

// RemoveExports removes all exports of a host whose agent and helper have stopped, so that waiting clients get an
// error. It requires root.
func RemoveExports(ctx context.Context, cfg conf.Config) error {
	return errors.Join(export.Retire(ctx, cfg.RootDir()), os.RemoveAll(filepath.Join(cfg.RootDir(), conf.EndpointRecords)))
}

// PlainExports returns the lines for /etc/exports that admit the clients of the datasets which stay writable.
func (d *Departure) PlainExports(cfg conf.Config) (lines []string, err error) {
	byPath, err := export.PlainLines(hostparts.TableOf(cfg.RootDir(), cfg.Export.Server), cfg.Export.AnyPort)
	for _, l := range d.Datasets {
		if line := byPath[l.Dataset.Mountpoint]; l.Active && line != "" {
			lines = append(lines, line)
		}
	}
	return lines, err
}

// ReturnBinds restores the bind mounts that tarn has removed, and ends their record. It requires root, and a helper that is
// stopped.
func ReturnBinds(cfg conf.Config) error { return binds.Return(cfg.RootDir()) }

// CoverShares makes the paths of the shares in place that are not mounted give an error. It requires root.
func CoverShares(cfg conf.Config) error { return inplace.CoverAll(cfg.RootDir()) }

// UncoverPool undoes CoverShares for a pool that is to be exported.
func UncoverPool(cfg conf.Config, pool string) error { return inplace.UncoverPool(cfg.RootDir(), pool) }

// ForgetBackups ends the agent's rights to all sources of backups. It requires root, and a helper that is stopped.
func ForgetBackups(cfg conf.Config) error { return inplace.ForgetSources(cfg.RootDir()) }

// ForgetHost removes the data directory's host id, so that the next certificate sets a new one.
func ForgetHost(dataDir string) error { return os.RemoveAll(filepath.Join(dataDir, conf.HostIDFile)) }
