package binds

import (
	"errors"
	"path"
	"path/filepath"
	"time"

	"tarn/internal/machine"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// Fence has the mounts from just before a fence.
type Fence struct {
	table mounts.Table
	at    time.Time
}

// BeforeFence reads the table of mounts. It touches no disk.
func BeforeFence() Fence {
	table, _ := mounts.Current() // an unreadable table has no bind mounts
	return Fence{table, time.Now()}
}

// HasBinds reports whether any dataset was mounted twice.
func (f Fence) HasBinds() bool {
	seen := map[string]bool{}
	for _, mount := range f.table {
		if name := zfs.DatasetOf(mount); name != "" && !mount.IsOfEndpoint() {
			if seen[name] {
				return true
			}
			seen[name] = true
		}
	}
	return false
}

// Record tells the Keeper of dir which bind mounts the fence of a dataset removes, and seals their directories. It may
// hang with a disk, so the fence must not wait for it.
func (f Fence) Record(dir, dataset string, replicas Replicas) error {
	boot := machine.Boot()
	known, err := load(filepath.Join(dir, recordFile), boot)
	v := Host{Mounts: f.table}.view(replicas.datasets(f.table, known))
	fenced := facts{view: v, boot: boot, event: Unbind, concerns: func(id string) bool { return within(v.datasets[id].Name, dataset) }}
	all := fenced.revise(nil)
	if len(all) == 0 {
		return err
	}
	for _, b := range all {
		if b.isSealed() {
			err = errors.Join(err, sealExisting(b.Dir))
		}
	}
	return errors.Join(err, all.saveFenced(dir, path.Base(dataset), f.at))
}
