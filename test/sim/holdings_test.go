package sim

import (
	"cmp"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// state is a snapshot, wherever it is, or with the GUID 0 the present content of a dataset.
type state struct {
	guid     zfs.GUID
	version  *version
	creation time.Time
	name     string
	// foreign is set if another tool has taken it, and madeOn is the pool, if that had the active replica.
	foreign bool
	madeOn  place
	// madeIn is the replica on that pool, until the snapshot is destroyed there by hand. A later copy there has only received it.
	madeIn string
	// prunedOnOwner is set once a person or a tool has destroyed it on an active replica, which then cannot send it.
	prunedOnOwner bool
}

// place is a pool of a host.
type place struct {
	machine *machine
	pool    string
}

func (p place) String() string { return p.machine.name + "#" + p.pool }

// isFirst is false for the pools on which operators put off-site and local copies.
func (p place) isFirst() bool { return p.machine.isAtHome() && p.pool == poolName }

// dataset is a file system, as the oracle has last seen it.
type dataset struct {
	place
	name           string
	guid           zfs.GUID
	share, replica string
	// active is set for the dataset of an active replica, and aside for a divergent copy.
	active, aside bool
	// distant is set for an off-site or local copy.
	distant   bool
	snapshots []*holding
}

// holding is a state on one pool.
type holding struct {
	*state
	in *dataset
	// next is the creation of the earliest snapshot of the same tool that has followed it there. replaced is when any did.
	next, replaced time.Time
	// heirWasFull is set for the state of a removed replica, once a pool that was short of space has destroyed the same.
	heirWasFull bool
}

type holdingKey struct {
	place
	guid zfs.GUID // of the snapshot, or else of the dataset
}

// inventory is all that the pools have.
type inventory struct {
	datasets []*dataset
	holdings map[holdingKey]*holding
}

// takeInventory reads all pools. A holding that the last inventory had stays the same value.
func (o *oracle) takeInventory() inventory {
	next := inventory{holdings: make(map[holdingKey]*holding, len(o.history.holdings))}
	for _, m := range o.w.hosts {
		for _, image := range m.host.pool.Load().Images() {
			d := newDataset(m, image)
			d.distant = m.host.offsite || o.history.localCopies[d.replica]
			if d.active {
				o.history.wereActive[d.replica] = true
			}
			for _, snap := range image.Snapshots {
				key := holdingKey{d.place, snap.GUID}
				h := o.history.holdings[key]
				if h == nil {
					h = &holding{state: o.stateOf(d, snap)}
				}
				h.in, next.holdings[key], d.snapshots = d, h, append(d.snapshots, h)
			}
			d.noteSuccessors()
			next.holdings[holdingKey{d.place, d.guid}] = &holding{state: &state{version: o.versionOf(image.Content)}, in: d}
			next.datasets = append(next.datasets, d)
		}
	}
	return next
}

func (d *dataset) noteSuccessors() {
	var nextOwn, nextForeign time.Time
	for i, h := range slices.Backward(d.snapshots) {
		next := &nextOwn
		if h.foreign {
			next = &nextForeign
		}
		if !next.IsZero() && (h.next.IsZero() || next.Before(h.next)) {
			h.next = *next
		}
		if *next = h.creation; i+1 < len(d.snapshots) {
			h.replaced = cmp.Or(h.replaced, time.Now())
		}
	}
}

func newDataset(m *machine, image memzfs.Image) *dataset {
	pool, _, _ := strings.Cut(image.Name, "/")
	marks := image.Properties
	return &dataset{
		place: place{m, pool}, name: image.Name, guid: image.GUID, share: marks["tarn:share"], replica: marks["tarn:replica"],
		active: marks["tarn:role"] == "primary", aside: marks["tarn:role"] == "divergent",
	}
}

func (o *oracle) stateOf(d *dataset, snap memzfs.SnapshotImage) *state {
	if o.history.states[snap.GUID] == nil {
		s := &state{guid: snap.GUID, version: o.versionOf(snap.Content), creation: snap.Creation, name: snap.Name}
		if s.foreign = isToolSnapshot(snap.Name); s.foreign && d.active {
			s.madeOn, s.madeIn = d.place, d.replica
		}
		o.history.states[snap.GUID] = s
	}
	return o.history.states[snap.GUID]
}

// has reports whether any holding fits.
func (all inventory) has(fits func(*holding) bool) bool {
	for _, h := range all.holdings {
		if fits(h) {
			return true
		}
	}
	return false
}

func datasetName(r *tarnv1.Replica) string {
	return cmp.Or(r.GetDataset(), r.GetPool()+"/tarn/"+r.GetId())
}

// statesOf returns the snapshots of a replica, oldest first.
func (all inventory) statesOf(r *tarnv1.Replica) []*holding {
	for _, d := range all.datasets {
		if d.replica == r.GetId() && !d.aside && d.name == datasetName(r) {
			return d.snapshots
		}
	}
	return nil
}

// newest returns the version of the last of some snapshots.
func newest(snapshots []*holding) *version {
	if len(snapshots) == 0 {
		return nil
	}
	return snapshots[len(snapshots)-1].version
}
