package zfs

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"tarn/internal/mounts"
)

// Other programs mount datasets, too. This file finds and ends the mounts that take writes.

// isWritable reports whether neither a mount nor its filesystem is read-only.
func isWritable(m *mounts.Mount) bool {
	return strings.HasPrefix(m.Options, "rw") && strings.HasPrefix(m.Super, "rw")
}

func writableIn(table mounts.Table) (datasets []string) {
	for _, m := range zfsMounts(table, isWritable) {
		datasets = append(datasets, m.dataset)
	}
	return datasets
}

// Writable returns the sorted names of the datasets that have a writable mount, at whichever path. With the kernel
// module that includes other mount namespaces. It runs no command.
func (h *Host) Writable(ctx context.Context) ([]string, error) {
	if h.launcher != nil {
		return h.launcher.Writable(ctx)
	}
	return Writable()
}

// Writable implements Launcher.Writable in this process.
func Writable() ([]string, error) {
	table, err := mounts.Current()
	names := writableIn(table)
	if KernelModule() {
		names = append(names, elsewhere.writable(names)...)
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// searchRest limits the search of other namespaces to about 1/searchRest of the time. Each has a table as long as the host's.
const searchRest = 50

// elsewhere is global because the namespaces are the same for the whole process.
var elsewhere = namespaceSearch{all: otherNamespaces, tableOf: func(pid int) mounts.Table {
	return mounts.Parse(contentOf("/proc", strconv.Itoa(pid), "mountinfo"))
}}

// namespaceSearch finds the datasets that are writable only in other namespaces.
type namespaceSearch struct {
	all     func() []namespace
	tableOf func(pid int) mounts.Table

	mu sync.Mutex
	// pids has a process of each namespace that had such a dataset at the last search.
	pids []int
	due  time.Time
}

// writable returns those that are not in own. A mount may be found late, but each that is returned exists now.
func (s *namespaceSearch) writable(own []string) (found []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := map[string]bool{}
	for _, name := range own {
		known[name] = true
	}
	further := func(table mounts.Table) []string {
		return slices.DeleteFunc(writableIn(table), func(name string) bool { return known[name] })
	}
	if begun := time.Now(); !begun.Before(s.due) {
		s.pids = nil
		for _, ns := range s.all() {
			if len(further(ns.table)) > 0 {
				s.pids = append(s.pids, ns.pid)
			}
		}
		s.due = begun.Add(searchRest * time.Since(begun))
	}
	for _, pid := range s.pids {
		found = append(found, further(s.tableOf(pid))...)
	}
	return found
}

// FenceWritable sets readonly=on, and detaches the writable mounts of a dataset and of those that are mounted inside it,
// as Fence does. Read-only mounts stay, unless they lie in a detached one. With the kernel module the property also
// stops the writes in other namespaces and through open files. The processes that could still write are killed.
func (h *Host) FenceWritable(ctx context.Context, name string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "unmount", &err)()
	if err := h.allow(ctx, "fence", name); err != nil {
		return err
	}
	if h.launcher != nil {
		return h.launcher.FenceWritable(ctx, name)
	}
	return FenceWritable(ctx, name)
}

// FenceWritable implements Launcher.FenceWritable in this process.
func FenceWritable(ctx context.Context, dataset string) error {
	readOnly := sync.OnceValue(func() error { return fenceMark(ctx, dataset, "readonly=on") })
	table, unread := mounts.Read()
	// The property makes all mounts of the kernel's ZFS read-only, so the writable ones are chosen before.
	open := map[string]bool{}
	for i := range table {
		open[table[i].ID] = isWritable(&table[i])
	}
	wasWritable := selection(func(m *mounts.Mount) bool { return open[m.ID] })
	own := wasWritable.of(dataset, table)
	if len(own) == 0 {
		return errors.Join(unread, readOnly(), killWriters(ctx, dataset))
	}
	defer time.AfterFunc(detachPatience, func() { _ = readOnly() }).Stop() // a stuck mount must not keep it writable
	inside, _ := mountsBelow(dataset)
	return errors.Join(detachAll(ctx, append(inside, dataset), wasWritable), readOnly(), killWriters(ctx, dataset))
}
