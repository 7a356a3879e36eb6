package memzfs

import (
	"errors"
	"maps"
	"slices"
)

// ErrDetached is the result of each operation on a Host after Detach.
var ErrDetached = errors.New("the process has died")

// Detach simulates the death of the process that uses h: it moves the pools to a new Host. h then fails each operation, so
// that goroutines which still run cannot clean up.
func (h *Host) Detach() *Host {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := &Host{all: h.all, txg: h.txg, guid: h.guid, limits: maps.Clone(h.limits), spoils: h.spoils, Busy: map[string]bool{}}
	h.all, h.After = map[string]*dataset{}, nil
	h.Before = func(int, string, string) error { return ErrDetached }
	return next
}

// Mounted returns the sorted names of the mounted filesystems, without running the hooks.
func (h *Host) Mounted() (names []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, d := range h.all {
		if d.mounted {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
