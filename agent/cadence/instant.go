package cadence

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/zfs"
)

// changedInstants returns the groups with OneInstant that need a new round: a member has changed, their heads are not
// of one round, or the tree has other members or names than in that. The caller holds Cadence.mu.
func changedInstants(due []*entry, there *inventory.View) map[string]bool {
	groups := map[string][]*entry{}
	for _, e := range due {
		if e.OneInstant && there.Replica(e.Replica, e.Dataset) != nil {
			groups[e.Group] = append(groups[e.Group], e)
		}
	}
	changed := map[string]bool{}
	for id, members := range groups {
		shape, first := shapeOf(members), naming.Round(members[0].seen.Head.Name, members[0].Share)
		changed[id] = naming.ShapeOf(first) != shape
		for _, e := range members {
			e.shape = shape
			if there.Replica(e.Replica, e.Dataset).Written != 0 || e.Renewals != e.renewed || naming.Round(e.seen.Head.Name, e.Share) != first {
				changed[id] = true
			}
		}
	}
	return changed
}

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

// takeInstants takes the rounds of a batch, and returns its other snapshots. Those of a failed round are among them, so
// that one member cannot keep the data of the others from being copied.
func (c *Cadence) takeInstants(ctx context.Context, batch []pending) (rest []pending, err error) {
	groups := map[string][]pending{}
	for _, p := range batch {
		groups[p.instant] = append(groups[p.instant], p)
	}
	rest = groups[""]
	delete(groups, "")
	for _, members := range groups {
		begun := time.Now()
		round, names := asRound(members, begun)
		switch failed := c.cfg.Engine.Snapshot(ctx, names...); {
		case failed == nil:
			err = errors.Join(err, c.settle(ctx, round, begun, nil))
		case errors.Is(failed, zfs.ErrUnsupported): // zfs-fuse takes one snapshot at a time
			err = errors.Join(err, c.takeEach(ctx, round))
		default:
			rest, err = append(rest, members...), errors.Join(err, failed)
		}
	}
	return rest, err
}

// asRound returns the snapshots under the names of a new round.
func asRound(members []pending, at time.Time) (round []pending, fullNames []string) {
	round = slices.Clone(members)
	id := naming.NewRound(members[0].shape)
	for i, p := range round {
		round[i].name = naming.Replication(p.e.Share, p.e.Epoch, id, at)
		fullNames = append(fullNames, round[i].fullName())
	}
	return round, fullNames
}
