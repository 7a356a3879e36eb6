package cadence

import (
	"maps"
	"slices"
	"time"
)

// hurrySets prepares a round for one set of snapshots that is completely wanted, if one of its replicas is
// due. It makes the others due, too. The caller holds Cadence.mu.
func (c *Cadence) hurrySets(now time.Time) {
	sets := map[string][]pending{}
	sizes, taken := map[string]int{}, map[string]int{}
	for _, e := range c.all {
		e.together = ""
		for _, w := range e.Wanted {
			if _, there := e.Catalog.Versions().Named(w.Name); w.Set != "" && there {
				taken[w.Set]++ // zfs-fuse takes them one by one
			} else if w.Set != "" {
				sets[w.Set], sizes[w.Set] = append(sets[w.Set], pending{e: e, name: w.Name}), w.Size
			}
		}
	}
	for _, set := range slices.Sorted(maps.Keys(sets)) {
		if all := sets[set]; len(all)+taken[set] == sizes[set] && slices.ContainsFunc(all, func(p pending) bool { return !p.e.due.After(now) }) {
			for _, p := range all {
				p.e.due, p.e.together = time.Time{}, p.name
			}
			return
		}
	}
}

// wholeSet returns batch without the snapshots of the round's set, unless all of them are in it.
func wholeSet(batch []pending, due []*entry) []pending {
	missing := 0
	for _, e := range due {
		if e.together != "" {
			missing++
		}
	}
	for _, p := range batch {
		if p.inSet() {
			missing--
		}
	}
	if missing > 0 {
		return slices.DeleteFunc(batch, pending.inSet)
	}
	return batch
}

func (p pending) inSet() bool { return p.name == p.e.together }

// hurryGroups makes all replicas of a group due if one is. The caller holds Cadence.mu.
func (c *Cadence) hurryGroups(now time.Time) {
	due := map[string]bool{}
	for _, e := range c.all {
		if e.Group != "" && !e.due.After(now) {
			due[e.Group] = true
		}
	}
	for _, e := range c.all {
		if due[e.Group] {
			e.due = time.Time{}
		}
	}
}
