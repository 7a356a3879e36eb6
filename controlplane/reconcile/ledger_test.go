package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// ledger follows the writes and snapshots of a fleet. It reads the hosts' true datasets, and neither reports nor the
// leader's rules.
type ledger struct {
	*fleet
	// aside has the snapshots in divergent copies, and vanished when a person last destroyed an instance of each.
	aside    map[uint64]bool
	vanished map[uint64]time.Time
	// owed has the snapshots that a destroyed dataset would still keep.
	owed []debt
}

// debt is a snapshot that has to stay until a time.
type debt struct {
	share string
	guid  uint64
	until time.Time
}

// datasets returns those of a share that tarn has not destroyed. With reachable it leaves out orphans and dead hosts.
func (l *ledger) datasets(share string, reachable bool) (all []*simReplica) {
	for name, h := range l.hosts {
		if !reachable {
			all = append(all, h.orphans...)
		}
		if !reachable || !l.dead(name, noticed) {
			all = slices.AppendSeq(all, maps.Values(h.data))
		}
	}
	return slices.DeleteFunc(all, func(r *simReplica) bool { return r.share != share || r.gone })
}

// isPaid reports whether one of the datasets has the snapshot of a debt, or a person has destroyed that after a time.
func (l *ledger) isPaid(d debt, all []*simReplica, after time.Time) bool {
	return l.vanished[d.guid].After(after) || slices.ContainsFunc(all, func(r *simReplica) bool { return slices.Contains(r.history, d.guid) })
}

// isReplaced reports whether one of the datasets has a later periodic state in the slot of a snapshot.
func (l *ledger) isReplaced(guid uint64, slot time.Duration, all []*simReplica) bool {
	at := l.taken[guid].at
	return slices.ContainsFunc(all, func(r *simReplica) bool {
		return slices.ContainsFunc(r.history, func(other uint64) bool {
			return l.taken[other].name == "" && l.taken[other].at.After(at) && sameSlot(at, l.taken[other].at, slot)
		})
	})
}

// hasWrites reports whether a dataset has the writes of a snapshot.
func (l *ledger) hasWrites(r *simReplica, guid uint64) bool {
	at := r.head()
	for at != 0 && at != guid {
		at = l.taken[at].parent
	}
	return at == guid
}

// checkDestruction fails if a dataset that is destroyed now had the last reachable instance of anything to be kept.
func (l *ledger) checkDestruction(r *simReplica) {
	rest, id := l.datasets(r.share, true), r.assigned.GetReplicaId()
	if r.head() != 0 && !slices.ContainsFunc(rest, func(o *simReplica) bool { return l.hasWrites(o, r.head()) }) {
		l.t.Fatalf("lost writes: %s was the last living replica of %s with them, of %q", id, r.share, l.placement(r.share))
	}
	for _, guid := range r.history {
		age, slot := l.retains(r, guid)
		if d := (debt{r.share, guid, l.taken[guid].at.Add(age)}); age > 0 && !(guid == r.head() && l.isReplaced(guid, slot, rest)) {
			if l.owed = append(l.owed, d); !l.isPaid(d, rest, l.now.Add(-noticed)) {
				l.t.Fatalf("lost %s: only %s had the snapshot of %s, of %q", cmp.Or(l.taken[guid].name, "state"), id, l.taken[guid].at, l.placement(r.share))
			}
		}
	}
	if box := l.dataOn(r.share, boxHost); box != nil && slices.Contains(r.history, box.head()) {
		rest = slices.DeleteFunc(rest, func(o *simReplica) bool { return o == box })
		if !l.isPaid(debt{guid: box.head()}, rest, l.now.Add(-noticed)) {
			l.t.Fatalf("lost base: only %s had that of the off-site copy", id)
		}
	}
}

// checkHandOver fails if tarn promotes a replica that lacks the base of the off-site copy, or a state that this waits for.
func (l *ledger) checkHandOver(to *tarnv1.Replica) {
	share := to.GetShareId()
	box, old, heir := l.dataOn(share, boxHost), l.dataOn(share, l.ownerOf(share)), l.dataOn(share, to.GetHostId())
	if box == nil || !l.hosts[boxHost].cut {
		return
	}
	for _, guid := range append(l.awaitedBy(old, box.assigned.GetKeep(), box.head()), box.head()) {
		if slices.Contains(old.history, guid) && l.taken[guid].at.Before(heir.headAt.Add(-time.Second)) && !l.isPaid(debt{guid: guid}, []*simReplica{heir}, l.now.Add(-noticed)) {
			l.t.Fatalf("lost base or awaited state: %s takes over without the snapshot of %s", to.GetId(), l.taken[guid].at)
		}
	}
}

// checkDebts fails if retention has since removed a snapshot earlier than the destroyed dataset would have.
func (l *ledger) checkDebts() {
	aside := &simReplica{history: slices.Collect(maps.Keys(l.aside))}
	for _, d := range l.owed {
		if l.now.Before(d.until) && !l.isPaid(d, append(l.datasets(d.share, false), aside), time.Time{}) {
			l.t.Fatalf("pruned: no dataset of %s has %+v any more", d.share, l.taken[d.guid])
		}
	}
}
