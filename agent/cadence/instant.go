package cadence

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// changedInstants returns the groups with OneInstant that need a new round: a member has changed, or their heads are not
// of one round. The caller holds Cadence.mu.
func changedInstants(due []*entry, there *inventory.View) map[string]bool {
	changed, rounds := map[string]bool{}, map[string]uint64{}
	for _, e := range due {
		d := there.Replica(e.Replica, e.Dataset)
		if !e.OneInstant || d == nil {
			continue
		}
		round := naming.Round(e.seen.Head.Name, e.Share)
		rounds[e.Group] = cmp.Or(rounds[e.Group], round)
		if d.Written != 0 || e.Renewals != e.renewed || round == 0 || round != rounds[e.Group] {
			changed[e.Group] = true
		}
	}
	return changed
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
	id := naming.NewRound()
	for i, p := range round {
		round[i].name = naming.Replication(p.e.Share, p.e.Epoch, id, at)
		fullNames = append(fullNames, round[i].fullName())
	}
	return round, fullNames
}
