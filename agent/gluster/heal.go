package gluster

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"tarn/agent/mirror"
)

// A healer chooses its source once, and then copies block after block while clients write. If the source
// misses one of those writes, the healer overwrites it on the other bricks. So healers reach a brick only while
// the heads of its host have all bricks, and lose it before one of these heads learns that a brick has refused
// a write. A heal begins only with all bricks, but would go on with its source and one other
// (afr_selfheal_data_block). So a healer that loses one brick loses all, before it learns of the first.

// calmTime is how long the heads must have had all bricks before healers are admitted. A head begins to
// write to a brick a little after the brick has accepted it.
const calmTime = time.Second

// healTurn is how long a healer keeps a brick although a refused write waits. Without a turn, a brick that is
// full of deleted files could never be healed while clients write.
const healTurn = time.Second

func (r *replica) healerSocket() string { return r.dir + "/brick-for-healers" }

// degraded reports whether a client may be writing without one of the bricks.
func (r *replica) degraded(c *client) bool {
	for i := range slots {
		if r.state(i) != empty && !c.connected(i) && !c.starting[i] {
			return true
		}
	}
	return false
}

func (r *replica) admitsHealers() bool { return !slices.ContainsFunc(r.heads(), r.degraded) }

// stopHeals returns when all heals that were running have stopped. The head that calls it still has the lock
// of its write, so no healer has copied that part of the file.
func (r *replica) stopHeals(ctx context.Context) bool {
	r.update(func() { r.refusals++ })
	defer r.update(func() { r.refusals-- })
	return r.await(ctx, func() bool { return r.healing == 0 })
}

// beginHealing waits until no refused write waits, and then counts a healer as healing.
func (r *replica) beginHealing(ctx context.Context) bool {
	return r.await(ctx, func() bool {
		if r.refusals == 0 {
			r.healing++
		}
		return r.refusals == 0
	})
}

// carryHealer connects the healer of any host to this replica's brick, for as long as that is safe.
func (r *replica) carryHealer(ctx context.Context, conn net.Conn) {
	if !r.awaitFor(ctx, patience, r.admitsHealers) {
		return
	}
	r.update(func() { r.healers++ })
	defer r.update(func() { r.healers-- })
	ctx, cancel := r.while(ctx, r.admitsHealers)
	defer cancel()
	if !pause(ctx, calmTime) || !r.beginHealing(ctx) {
		return
	}
	defer r.update(func() { r.healing-- })
	brick, err := r.dial(ctx, r.id, mirror.ForClients)
	if err != nil {
		return
	}
	var copying sync.WaitGroup
	for _, way := range [][2]net.Conn{{conn, brick}, {brick, conn}} {
		copying.Go(func() {
			defer cancel()
			_, _ = io.Copy(way[0], way[1]) // the healer connects again
		})
	}
	pause(ctx, healTurn)
	r.await(ctx, func() bool { return r.refusals > 0 })
	_, _ = conn.Close(), brick.Close()
	copying.Wait()
}
