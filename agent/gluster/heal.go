package gluster

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// A healer chooses its source once, and then copies block after block while clients write. If the source
// misses one of those writes, the healer overwrites it on the other bricks. A heal stops when the healer
// lacks any brick. So healers reach a brick only while the heads of its host have all bricks.

// calmTime is how long the heads must have had all bricks before healers are admitted. A head begins to
// write to a brick a little after the brick has accepted it.
const calmTime = time.Second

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

// carryHealer connects the healer of any host to this replica's brick, for as long as that is safe.
func (r *replica) carryHealer(ctx context.Context, conn net.Conn) {
	if !r.awaitFor(ctx, patience, r.admitsHealers) {
		return
	}
	r.update(func() { r.healers++ })
	defer r.update(func() { r.healers-- })
	ctx, cancel := r.while(ctx, r.admitsHealers)
	defer cancel()
	if !pause(ctx, calmTime) {
		return
	}
	brick, err := r.dial(ctx, r.id, false)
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
	<-ctx.Done()
	_, _ = conn.Close(), brick.Close()
	copying.Wait()
}
