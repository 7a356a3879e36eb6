package foreign

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"tarn/agent/export"
	"tarn/agent/inventory"
	"tarn/internal/loop"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// lookEvery is the pause between two looks for a change.
	lookEvery = 5 * time.Second
	// looksAfterChange lets the workers' reports, and a person's unmount, take effect.
	looksAfterChange = 3
	// These limit a report.
	maxReplicas   = 200
	maxPerReplica = 10
)

// Replicas are the replicas of the host.
type Replicas interface {
	Assignments() []*tarnv1.Assignment
	Report(replicaID string) *tarnv1.ReplicaReport
	DatasetOf(replicaID string) string
	Revision() uint64
}

// Watch lists the ways to the host's replicas whenever its mounts, its exports or its assignments change. A nil Watch
// finds none.
type Watch struct {
	Kernel   export.KernelConfig
	Replicas Replicas
	Binds    *Binds
	found    atomic.Pointer[[]*tarnv1.ReplicaWays]
}

// Found returns ReportRequest.ways.
func (w *Watch) Found() []*tarnv1.ReplicaWays {
	if w == nil || w.found.Load() == nil {
		return nil
	}
	return *w.found.Load()
}

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	if w == nil {
		return nil
	}
	var last string
	left := 0
	for range loop.Ticks(ctx, lookEvery) {
		now := fmt.Sprint(w.Replicas.Revision(), mounts.Changes(), export.ForeignStamp(w.Kernel), mounts.ReadBoot(mounts.Etc))
		if now != last {
			last, left = now, looksAfterChange
		}
		if left > 0 && w.look(ctx) {
			left--
		}
	}
	return nil
}

// look reports whether nothing is left to try again.
func (w *Watch) look(ctx context.Context) (done bool) {
	binds, unknown := w.Binds.list(ctx)
	server, err := Read(w.Kernel)
	if err != nil {
		return false
	}
	datasets, ids := w.datasets()
	found := byReplica(server.To(datasets, binds), ids)
	w.found.Store(&found)
	return unknown == nil && !slices.ContainsFunc(binds, hasFailed)
}

func hasFailed(b *tarnv1.BindMount) bool { return b.GetError() != "" }

// datasets returns the datasets of the replicas, and the replica of each. Backups keep their exports and mounts.
func (w *Watch) datasets() (all []Dataset, ids map[string]string) {
	ids = map[string]string{}
	for _, as := range w.Replicas.Assignments() {
		id := as.GetReplicaId()
		leaves := as.GetRole() == tarnv1.Role_ROLE_RELEASING || as.GetRole() == tarnv1.Role_ROLE_DELETING
		if name := w.Replicas.DatasetOf(id); name != "" && inventory.AssignedKind(as) == "" && !leaves {
			ids[name] = id
			all = append(all, Dataset{Name: name, Mountpoint: cmp.Or(w.Replicas.Report(id).GetMountpoint(), as.GetPath())})
		}
	}
	slices.SortFunc(all, func(a, b Dataset) int { return strings.Compare(a.Name, b.Name) })
	return all, ids
}

// byReplica divides the ways among the replicas. An export that reaches several is listed for the first.
func byReplica(all *tarnv1.Ways, ids map[string]string) (list []*tarnv1.ReplicaWays) {
	index := map[string]*tarnv1.Ways{}
	of := func(dataset string) *tarnv1.Ways {
		if index[dataset] == nil {
			index[dataset] = &tarnv1.Ways{}
			list = append(list, &tarnv1.ReplicaWays{ReplicaId: ids[dataset], Ways: index[dataset]})
		}
		return index[dataset]
	}
	for _, e := range all.GetExports() {
		if w := of(slices.Concat(e.GetDatasets(), e.GetCrossed())[0]); len(w.GetExports()) < maxPerReplica {
			e.Crossed = nil
			w.Exports = append(w.Exports, e)
		}
	}
	for _, early := range all.GetEarlyMounts() {
		if early.GetStopsBoot() && len(of(early.GetDataset()).GetEarlyMounts()) < maxPerReplica {
			index[early.GetDataset()].EarlyMounts = append(index[early.GetDataset()].EarlyMounts, early)
		}
	}
	for _, failed := range []bool{true, false} {
		for _, b := range all.GetBinds() {
			if hasFailed(b) != failed {
				continue
			}
			if w := of(b.GetDataset()); len(w.GetBinds()) < maxPerReplica {
				w.Binds = append(w.Binds, b)
			}
		}
	}
	list = list[:min(len(list), maxReplicas)]
	for _, r := range list {
		FitReport(r.GetWays())
	}
	return list
}
