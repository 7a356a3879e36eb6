package cadence

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/zfs"
)

// The heads of a group are of one instant although only its changed members get a snapshot. Those are taken in one
// transaction. If the others are still unchanged when that is on disk, their old heads are their states of that instant.

// maxMisses is how often a member may turn out to have changed, too, before all members get a snapshot.
const maxMisses = 2

// takeRound takes the snapshots of one attempt.
func (c *Cadence) takeRound(ctx context.Context, batch []pending) error {
	if c.lastCall = map[string]map[*entry]string{}; len(batch) == 0 {
		return nil
	}
	return c.take(ctx, named(batch, time.Now()))
}

// noteCall records that the batch was taken, and which part of it in one transaction.
func (c *Cadence) noteCall(batch, together []pending) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range batch {
		c.lastCall[p.e.Group] = map[*entry]string{}
	}
	for _, p := range together {
		c.lastCall[p.e.Group][p.e] = p.name
	}
}

// copiedGroups returns the entries that have copies, by their groups.
func (c *Cadence) copiedGroups(due []*entry) map[string][]*entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	groups := map[string][]*entry{}
	for _, e := range due {
		if e.Group != "" && len(e.Peers) > 0 {
			groups[e.Group] = append(groups[e.Group], e)
		}
	}
	return groups
}

// proveIdle judges the groups that got no snapshot by the round's first listing, which has to be exact.
func (c *Cadence) proveIdle(due []*entry, there *inventory.View) {
	for id, members := range c.copiedGroups(due) {
		if c.lastCall[id] == nil {
			c.prove(members, there)
		}
	}
}

// proveInstants judges the groups that got snapshots, and takes more until their heads are of one instant.
func (c *Cadence) proveInstants(ctx context.Context, due []*entry) (failed error) {
	for misses := 1; ; misses++ {
		groups := c.copiedGroups(due)
		maps.DeleteFunc(groups, func(id string, _ []*entry) bool { return c.lastCall[id] == nil })
		there, err := c.listAgain(ctx, groups, due)
		if err != nil {
			return errors.Join(failed, err)
		}
		var again []pending
		for _, members := range groups {
			missed := c.missed(members, there, misses >= maxMisses)
			if len(missed) == 0 || misses > maxMisses {
				c.prove(members, there)
			} else {
				again = append(again, missed...)
			}
		}
		if len(again) == 0 {
			return failed
		}
		failed = errors.Join(failed, c.takeRound(ctx, c.withSoundCursors(ctx, again)))
	}
}

// listAgain lists the groups of which the last call has left a member out. The new heads can travel meanwhile.
func (c *Cadence) listAgain(ctx context.Context, groups map[string][]*entry, due []*entry) (*inventory.View, error) {
	var open []*entry
	for id, members := range groups {
		if slices.ContainsFunc(members, func(e *entry) bool { return c.lastCall[id][e] == "" }) {
			open = append(open, members...)
		}
	}
	if len(open) == 0 {
		return nil, nil
	}
	c.publish(due)
	return c.datasets(ctx, open)
}

// isAtInstant reports whether the head of a member is its state at the last call, or at the listing if there was none.
// The caller holds Cadence.mu.
func (c *Cadence) isAtInstant(e *entry, there *inventory.View) bool {
	if e.seen.Err != nil {
		return false
	}
	if taken := c.lastCall[e.Group][e]; taken != "" {
		return taken == e.seen.Head.Name
	}
	return e.isUnchanged(there.Replica(e.Replica, e.Dataset))
}

// isUnchanged reports whether the dataset, which may be nil, equals the entry's head.
func (e *entry) isUnchanged(d *zfs.Dataset) bool {
	return d != nil && d.Written == 0 && cmp.Or(d.Newest, e.seen.Head.Name) == e.seen.Head.Name
}

func (c *Cadence) prove(members []*entry, there *inventory.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range members {
		e.proven = c.isAtInstant(e, there)
	}
}

// missed returns nothing if a further call would bring no member to the instant. Otherwise it returns snapshots of the
// members that have changed in this round, or of all.
func (c *Cadence) missed(members []*entry, there *inventory.View, all bool) (again []pending) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isMiss := func(e *entry) bool {
		return c.lastCall[e.Group][e] == "" && e.canRepeat(there) && !c.isAtInstant(e, there)
	}
	if !slices.ContainsFunc(members, isMiss) {
		return nil
	}
	for _, e := range members {
		d, isBusy := there.Replica(e.Replica, e.Dataset), c.lastCall[e.Group][e] != "" // its newest writes may not be listed yet
		if wanted := all || isBusy || !e.isUnchanged(d); wanted && e.canRepeat(there) {
			name, _ := e.nextSnapshot(false)
			again, e.seen.Dirty = append(again, e.pending(name)), d.Written
		}
	}
	return again
}

// canRepeat reports whether a further snapshot of the entry can be expected to succeed, and is in no user's way. The
// caller holds Cadence.mu.
func (e *entry) canRepeat(there *inventory.View) bool {
	d := there.Replica(e.Replica, e.Dataset)
	if d == nil || e.seen.Err != nil {
		return false
	}
	return d.Mounted || d.Volume || !e.InPlace
}

// renewedForTheirGroups returns the entries that need a snapshot even if they are unchanged: the root of a tree that has
// other members or names than in its last round, and each member of a whole round. The caller holds Cadence.mu.
func renewedForTheirGroups(due []*entry, there *inventory.View) map[*entry]bool {
	groups := map[string][]*entry{}
	for _, e := range due {
		if e.OneInstant && there.Replica(e.Replica, e.Dataset) != nil {
			groups[e.Group] = append(groups[e.Group], e)
		}
	}
	renewed := map[*entry]bool{}
	for _, members := range groups {
		shape, first := shapeOf(members), members[0].round()
		changed := naming.ShapeOf(first) != shape || slices.ContainsFunc(members, func(e *entry) bool {
			return there.Replica(e.Replica, e.Dataset).Written != 0 || e.Renewals != e.renewed || e.round() != first
		})
		for _, e := range members {
			reshaped := e.Member == "" && naming.ShapeOf(e.round()) != shape
			e.shape, renewed[e] = shape, reshaped || e.WholeRounds && changed
		}
	}
	return renewed
}

// round returns the round of the entry's head, or 0.
func (e *entry) round() uint64 { return naming.Round(e.seen.Head.Name, e.Share) }

// shapeOf returns the digest of a tree. It goes by the datasets, since the members' names follow a rename later.
func shapeOf(members []*entry) uint32 {
	var root string
	for _, e := range members {
		root = cmp.Or(root, e.Root)
	}
	shape := asof.Shape{}
	for _, e := range members {
		shape[e.Share] = asof.NameBelow(root, e.Dataset, e.Member)
	}
	return shape.Digest()
}

// named gives the snapshots of each group with OneInstant the names of a new round. Those that are taken in a call of
// their own, after a failure, get another.
func named(batch []pending, at time.Time) []pending {
	type call struct {
		group   string
		failing bool
	}
	rounds := map[call]uint64{}
	for i, p := range batch {
		if in := (call{p.instant, p.failing}); p.instant != "" {
			rounds[in] = cmp.Or(rounds[in], naming.NewRound(p.shape))
			batch[i].name = naming.Replication(p.e.Share, p.e.Epoch, rounds[in], at)
		}
	}
	return batch
}
